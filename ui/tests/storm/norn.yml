global: { evaluation_interval: 5s }
rule_files: [rules.yml]
