# A Prometheus that watches one cluster of Ottla. docs/guides/monitoring.md tells how to set it up.
global:
  # The alerts need 30s or less.
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job for each cluster, with "ottla" in its name: ottla-orders, ottla-logs. Alerts and board go by it.
  - job_name: ottla
    static_configs:
      # The admin.listen of each broker. These are the ones of config/cluster/.
      - targets: ["127.0.0.1:9644", "127.0.0.1:9645", "127.0.0.1:9646"]
    # With admin.token:
    # authorization:
    #   credentials_file: /etc/prometheus/ottla.token
    # With admin.tls:
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/ottla-ca.crt
