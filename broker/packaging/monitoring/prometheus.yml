# A Prometheus configuration for one Odeon cluster. See docs/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # Each cluster is one job, whose name starts with "odeon".
  - job_name: odeon
    static_configs:
      # The console address of every node.
      - targets: [127.0.0.1:9644]
