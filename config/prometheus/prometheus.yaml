# Configures a Prometheus that runs on a cluster member, or on a machine that can reach the mesh. Every member serves
# metrics at http://ADDRESS:7947/metrics. `muster status` shows the addresses.
global:
  scrape_interval: 30s
rule_files:
  - alerts.yaml
scrape_configs:
  - job_name: muster
    static_configs:
      - targets: ["10.86.0.1:7947", "10.86.0.2:7947", "10.86.0.3:7947"]
