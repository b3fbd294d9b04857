services:
  shop:
    ports: ["443:8443"]
