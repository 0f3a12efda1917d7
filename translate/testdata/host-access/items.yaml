files:
  Containers:
  - First: true
    Image: agent:1
    Log: kube-system_agent_88888888-8888-4888-8888-888888888888/agent
    Program:
      Env:
      - Name: POD_IP
        Value:
        - Item: fld_status_hostIP_0a6bd94346436fa9
    Task: agent
  Items:
  - Field: status.hostIP
    Key: fld_status_hostIP_0a6bd94346436fa9
