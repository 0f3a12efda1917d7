files:
  Containers:
  - First: true
    Image: registry.example.org/web@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
    Log: shop_web-5d8f-abcde_22222222-2222-4222-8222-222222222222/web
    Pod:
      cpuLimit: 500
      cpuShares: 250
      memoryLimit: 134217728
    Program:
      Env:
      - Name: CART_PORT
        Value:
        - Text: tcp://10.96.3.4:80
      - Name: CART_PORT_80_TCP
        Value:
        - Text: tcp://10.96.3.4:80
      - Name: CART_PORT_80_TCP_ADDR
        Value:
        - Text: 10.96.3.4
      - Name: CART_PORT_80_TCP_PORT
        Value:
        - Text: "80"
      - Name: CART_PORT_80_TCP_PROTO
        Value:
        - Text: tcp
      - Name: CART_SERVICE_HOST
        Value:
        - Text: 10.96.3.4
      - Name: CART_SERVICE_PORT
        Value:
        - Text: "80"
      - Name: KUBERNETES_PORT
        Value:
        - Text: tcp://10.96.0.1:443
      - Name: KUBERNETES_PORT_443_TCP
        Value:
        - Text: tcp://10.96.0.1:443
      - Name: KUBERNETES_PORT_443_TCP_ADDR
        Value:
        - Text: 10.96.0.1
      - Name: KUBERNETES_PORT_443_TCP_PORT
        Value:
        - Text: "443"
      - Name: KUBERNETES_PORT_443_TCP_PROTO
        Value:
        - Text: tcp
      - Name: KUBERNETES_SERVICE_HOST
        Value:
        - Text: 10.96.0.1
      - Name: KUBERNETES_SERVICE_PORT
        Value:
        - Text: "443"
      - Name: KUBERNETES_SERVICE_PORT_HTTPS
        Value:
        - Text: "443"
      - Name: COLOUR
        Value:
        - Item: cm_web_config_COLOUR_4592d03e11fb879d
      - Name: DATABASE
        Value:
        - Text: 'postgres://web:'
        - Item: sec_web_secret_password_963fd0aefd49899d
        - Text: '@db/'
        - Text: web-5d8f-abcde
        - Text: ?from=
        - Text: $(K8S_POD_ADDRESS)
      - Name: PASSWORD
        Value:
        - Item: sec_web_secret_password_963fd0aefd49899d
      - Name: POD_IP
        Value:
        - Text: $(K8S_POD_ADDRESS)
      - Name: POD_NAME
        Value:
        - Text: web-5d8f-abcde
      - Name: SHELL_TEXT
        Value:
        - Text: ${HOME} and $(ESCAPED) and $(UNKNOWN)
      - Name: S_password
        Value:
        - Item: sec_web_secret_password_963fd0aefd49899d
      - Name: S_user
        Value:
        - Item: sec_web_secret_user_6f07a3213b5952cd
      - Name: bad-name
        Value:
        - Item: cm_web_config_bad_name_4503d72c8aae9009
      - Name: greeting.txt
        Value:
        - Item: cm_web_config_greeting_txt_b107d246c0b9d81e
      Words:
      - - Text: --listen=
        - Text: $(K8S_POD_ADDRESS)
        - Text: :8080
      - - Text: --name=
        - Text: web-5d8f-abcde
      - - Text: --literal=${NOT_NOMAD}
      - - Text: --password=
        - Item: sec_web_secret_password_963fd0aefd49899d
    Task: web
  Items:
  - ConfigMap:
      Key: COLOUR
      Name: web-config
    Key: cm_web_config_COLOUR_4592d03e11fb879d
    Optional: true
  - ConfigMap:
      Key: bad-name
      Name: web-config
    Key: cm_web_config_bad_name_4503d72c8aae9009
    Optional: true
  - ConfigMap:
      Key: greeting.txt
      Name: web-config
    Key: cm_web_config_greeting_txt_b107d246c0b9d81e
    Optional: true
  - Key: sec_web_secret_password_963fd0aefd49899d
    Secret:
      Key: password
      Name: web-secret
  - Key: tok__7cc4320221f6b6be
    Token:
      ExpirationSeconds: 3607
  - ConfigMap:
      Key: ca.crt
      Name: kube-root-ca.crt
    Key: cm_kube_root_ca_crt_ca_crt_f44389f8f424c562
  - Field: metadata.namespace
    Key: fld_metadata_namespace_d51a931910f8885e
  - Key: sec_web_secret_user_6f07a3213b5952cd
    Optional: true
    Secret:
      Key: user
      Name: web-secret
  Volumes:
  - Files:
    - Item: cm_web_config_COLOUR_4592d03e11fb879d
      Mode: 420
      Path: COLOUR
    - Item: cm_web_config_bad_name_4503d72c8aae9009
      Mode: 420
      Path: bad-name
    - Item: cm_web_config_greeting_txt_b107d246c0b9d81e
      Mode: 420
      Path: greeting.txt
    Name: config
  - Files:
    - Item: sec_web_secret_password_963fd0aefd49899d
      Mode: 256
      Path: db/password
    Name: secret
  - Files:
    - Item: cm_kube_root_ca_crt_ca_crt_f44389f8f424c562
      Mode: 420
      Path: ca.crt
    - Item: fld_metadata_namespace_d51a931910f8885e
      Mode: 420
      Path: namespace
    - Item: tok__7cc4320221f6b6be
      Mode: 420
      Path: token
    Name: kube-api-access-x
