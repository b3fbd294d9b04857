# Example of a job on the weft network "shop": nomad job run shop.nomad.hcl

variable "release" {
  description = "Text that the web servers return. Change it to see a rolling update."
  default     = "1"
}

job "shop" {
  # The allocations form the weft service "web", which every node publishes on port 8080.
  group "web" {
    count = 2

    spread {
      attribute = "${node.unique.id}"
    }

    network {
      mode = "cni/shop"

      # Port on the allocation's own host.
      port "http" {
        to = 80
      }

      cni {
        args = {
          "weft.service" = "web"
          "weft.port"    = "8080:80"
        }
      }
    }

    task "httpd" {
      driver = "docker"

      config {
        image = "busybox:1.37"
        init  = true
        args  = ["httpd", "-f", "-h", "/local"]
      }

      template {
        destination = "local/index.html"
        data        = "web-{{ env \"NOMAD_SHORT_ALLOC_ID\" }} release ${var.release}\n"
      }

      resources {
        memory = 32
      }
    }
  }

  # The allocation reaches the service by its name, and also has a route out of the cluster.
  group "client" {
    network {
      mode = "cni/shop-outbound"
    }

    task "poll" {
      driver = "docker"

      config {
        image = "busybox:1.37"
        init  = true
        args  = ["sh", "-c", "while sleep 1; do timeout 5 wget -q -O - http://web; done"]
      }

      resources {
        memory = 32
      }
    }
  }
}
