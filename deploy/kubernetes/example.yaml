# A web server and a client on the weft network "backend". Create the network first:
#   weft network create --attachable backend
apiVersion: v1
kind: Pod
metadata:
  name: web
  annotations:
    weft.network: backend
    # The name "web" leads to all pods of this service. Port 8080 of every node leads to port 80.
    weft.service: web
    weft.port: '8080:80'
spec:
  containers:
    - name: web
      image: nginx:alpine
---
apiVersion: v1
kind: Pod
metadata:
  name: client
  annotations:
    weft.network: backend
spec:
  containers:
    - name: client
      image: busybox:1.37
      command: [sh, -c, 'while sleep 5; do wget -q -O - http://web; done']
