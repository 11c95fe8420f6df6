global:
  scrape_interval: 15s
scrape_configs:
  - job_name: leat
    static_configs:
      - targets: ["leat-1:9308", "leat-2:9308", "leat-3:9308"]
