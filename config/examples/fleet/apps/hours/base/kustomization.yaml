resources: [hours.yaml]
