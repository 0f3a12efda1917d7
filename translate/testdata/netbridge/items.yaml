files:
  Containers:
  - First: true
    Image: registry.example/api:1
    Log: shop_api_6f0c1a52-0000-4000-8000-00000000000d/api
    Program:
      Env:
      - Name: POD_IP
        Value:
        - Text: $(K8S_POD_ADDRESS)
    Task: api
