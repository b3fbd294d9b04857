services:
  shop:
    ports: !override ["443:8443"]
