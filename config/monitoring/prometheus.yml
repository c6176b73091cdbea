# Prometheus configuration for one Ottla cluster. See docs/guides/monitoring.md for setup instructions.
global:
  # The alerts require intervals of 30s or less.
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # Use one job per cluster, with "ottla" in its name (ottla-orders, ottla-logs). The alerts and dashboard rely on it.
  - job_name: ottla
    static_configs:
      # The admin.listen address of each broker. These match the sample cluster in config/cluster/.
      - targets: ["127.0.0.1:9644", "127.0.0.1:9645", "127.0.0.1:9646"]
    # With admin.token:
    # authorization:
    #   credentials_file: /etc/prometheus/ottla.token
    # With admin.tls:
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/ottla-ca.crt
