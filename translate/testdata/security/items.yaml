files:
  Containers:
  - First: true
    Image: tight:1
    Log: default_tight_77777777-7777-4777-8777-777777777777/tight
    Task: tight
  Items:
  - Field: metadata.labels
    Key: fld_metadata_labels_d0b67df909335309
  Volumes:
  - Files:
    - Item: fld_metadata_labels_d0b67df909335309
      Mode: 420
      Path: labels
    - Data: "4"
      Mode: 288
      Path: limits/cpu
    GID: 2000
    Name: info
  - GID: 2000
    Name: maybe
