services:
  shop:
    image: example/shop:2
    configs: [page]
configs:
  page:
    file: ./config-template.txt
    template_driver: golang
