services:
  shop:
    image: example/shop:2
    configs: [readme]
configs:
  readme:
    content: |
      ```sh
      echo hello
      ```
