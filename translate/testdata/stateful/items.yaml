files:
  Containers:
  - First: true
    Image: db:1
    Log: data_db-0_66666666-6666-4666-8666-666666666666/db
    Pod:
      cpuShares: 100
      memoryLimit: 300941312
    Program:
      Env:
      - Name: CPU
        Value:
        - Text: "100"
      - Name: HOST_IP
        Value:
        - Item: fld_status_hostIP_0a6bd94346436fa9
      - Name: MEM
        Value:
        - Text: "287"
      - Name: NODE
        Value:
        - Text: nomad
      - Name: ROLE
        Value:
        - null
    Task: db
  Items:
  - Field: status.hostIP
    Key: fld_status_hostIP_0a6bd94346436fa9
