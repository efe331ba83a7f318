# Use one job for each cluster, with a name that starts with "concur".
rule_files: [alerts.yml]

scrape_configs:
  - job_name: concur
    scrape_interval: 15s
    scheme: https
    tls_config: {ca_file: ca.pem}
    authorization: {credentials_file: token}
    static_configs:
      - targets: ["db1:8001", "db2:8001", "db3:8001"]
