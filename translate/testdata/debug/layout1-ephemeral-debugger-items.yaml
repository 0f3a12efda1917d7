files:
  Volumes:
  - Files:
    - Item: cm_conf_greeting_409ef1001dbbdb83
      Mode: 420
      Path: greeting
    Name: conf
  - Files:
    - Item: tok__7cc4320221f6b6be
      Mode: 420
      Path: token
    Name: kube-api-access-x
items:
- Key: sec_sec_password_3b7a94841dcc4235
  Secret:
    Key: password
    Name: sec
