resources: [../base]
patches:
  - patch: |
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: hours}
      data: {weekdays: 5 to 22}
