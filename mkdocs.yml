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
  - Choose a protocol: [choose.md, explanation/which-protocol.md, guides/compare.md, guides/search.md, guides/calibrate.md, guides/scale-out.md, reference/networks.md, reference/workloads.md, reference/faults.md]
  - Run a cluster: [cluster.md, guides/runbook.md, explanation/lifecycle.md, guides/upgrades.md, explanation/divergence.md, guides/clients.md, reference/redis.md]
  - Embed in a program: [embed.md, guides/coordination.md, guides/recipes.md, guides/simulated-programs.md, guides/objects.md]
  - Replicate without consensus: [guides/honu.md, explanation/eventual.md]
  - Check a database: [check.md, guides/consistency.md, guides/transactions.md, explanation/explained.md]
  - Write a protocol: [add-a-protocol.md, contract.md, guides/testing.md, guides/verify.md, guides/diagrams.md]
  - Protocols: [explanation/paxos-raft-vr.md, explanation/more-protocols.md, guides/virtual-log.md, guides/adaptive-log.md, explanation/elections.md, explanation/jit-paxos.md, explanation/mu.md, explanation/network-ordered.md, explanation/transaction-protocols.md]
  - Evidence: [benchmarks.md, explanation/campaigns.md, explanation/lifecycle-campaign.md, explanation/rejected.md]
  - API reference:
      - reference/api/core.md
      - reference/api/values.md
      - reference/api/parts.md
      - reference/api/protocols.md
      - reference/api/machines.md
      - reference/api/simulate.md
      - reference/api/verify.md
      - reference/api/histories.md
      - reference/api/testing.md
      - reference/api/clients.md
      - reference/api/embed.md
      - reference/api/coordination.md
      - reference/api/recipes.md
      - reference/api/objects.md
      - reference/api/honu.md
