version: "3.9"
services:
  untagged:
    image: app
    command: sh -c 'echo "$$HOME" && exec app --name="a b"'
    entrypoint: /sbin/init --
    environment: [B=2, A=1, A1=x, EMPTY=, UNSET, "JSON={\"a\": 1}", "SLOT={{.Task.Slot}}"]
    env_file: process.env
    labels: [b=1, a]
  listed:
    image: registry.example:5000/team/app:1
    command: [serve, "", --port, "80"]
    environment: {NUMBER: 1.50, WHOLE: 8080, MODE: 0755, UNSET: , DEFAULT: "${MISSING:-x}"}
    labels: {count: 1, empty: ""}
    hostname: "{{.Node.Hostname}}"
    working_dir: /app/
    user: "1000:1000"
    tty: true
    stdin_open: true
    init: false
    read_only: true
    stop_signal: SIGINT
    stop_grace_period: 1m30s
    restart: always
    logging: {driver: json-file, options: {max-size: 10m, max-file: 3}}
  checked:
    image: example/app:1
    init: true
    stop_grace_period: 0s
    healthcheck: {test: curl localhost, interval: 1.5s, timeout: 500ms, retries: 3, start_period: 1m}
  unchecked:
    image: example/app:1
    healthcheck: {disable: true}
  timed:
    image: example/app:1
    healthcheck: {interval: 5s}
    logging: {options: {tag: x}}
