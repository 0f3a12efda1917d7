files:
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
items:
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
- Key: sec_web_secret_user_6f07a3213b5952cd
  Optional: true
  Secret:
    Key: user
    Name: web-secret
