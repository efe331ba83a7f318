site_name: Concur
site_description: Consensus and replication protocols behind one Python API
use_directory_urls: false  # so that the site also works from the file system
strict: true
exclude_docs: "*.py"
theme:
  name: readthedocs
  highlightjs: false  # it would load from another host
validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [src]
          options:
            docstring_style: numpy
            docstring_section_style: list
            docstring_options: {warn_unknown_params: false, warn_missing_types: false}  # struct fields
            members_order: source
            filters: ["!^_"]
            merge_init_into_class: true
            show_root_heading: true
            show_source: false
nav:
  - index.md
  - Choose a protocol: [choose.md, which-protocol.md, compare.md, search.md, calibrate.md, scale-out.md, networks.md, workloads.md, faults.md]
  - Run a cluster: [cluster.md, runbook.md, lifecycle.md, upgrades.md, divergence.md, clients.md, redis.md]
  - Embed in a program: [embed.md, coordination.md, recipes.md, simulated-programs.md, objects.md]
  - Replicate without consensus: [honu.md, eventual.md]
  - Check a database: [check.md, consistency.md, transactions.md, explained.md]
  - Write a protocol: [add-a-protocol.md, contract.md, testing.md, verify.md, diagrams.md]
  - Protocols: [paxos-raft-vr.md, more-protocols.md, virtual-log.md, adaptive-log.md, elections.md, jit-paxos.md, mu.md, network-ordered.md, transaction-protocols.md]
  - Evidence: [benchmarks.md, campaigns.md, lifecycle-campaign.md, mutants.md, rejected.md]
  - API reference:
      - api/core.md
      - api/values.md
      - api/parts.md
      - api/protocols.md
      - api/machines.md
      - api/simulate.md
      - api/verify.md
      - api/histories.md
      - api/testing.md
      - api/clients.md
      - api/embed.md
      - api/coordination.md
      - api/recipes.md
      - api/objects.md
      - api/honu.md
