# Keeps a host at work: the test task, again and again.
job "work" {
  namespace = "joule-test"

  group "work" {
    network { mode = "bridge" }
    restart {
      attempts = 1000
      interval = "1h"
      delay    = "1s"
    }
    task "work" {
      driver = "joule"
      config { image = "docker-archive:/var/lib/joule/test-image/test.tar" }
    }
  }
}
