package proxybench

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
)

// All keep connections to the task open, and write no log of requests: the gateway
// doesn't either.
const (
	nginxConfig = `daemon off;
worker_processes %d;
pid %s/nginx.pid;
error_log stderr;
events { worker_connections 2048; }
http {
  access_log off;
  keepalive_requests 1000000000;
  client_body_temp_path %[2]s/body; proxy_temp_path %[2]s/proxy; fastcgi_temp_path %[2]s/fastcgi; uwsgi_temp_path %[2]s/uwsgi; scgi_temp_path %[2]s/scgi;
  upstream task { server %[3]s; keepalive 1000; keepalive_requests 1000000000; }
  server {
    listen %[4]s;
    location / {
      proxy_pass http://task;
      proxy_http_version 1.1;
      proxy_max_temp_file_size 0;
      proxy_set_header Connection "";
      proxy_set_header Host $host;
      proxy_set_header X-Forwarded-For $remote_addr;
      proxy_set_header X-Forwarded-Host $host;
      proxy_set_header X-Forwarded-Proto $scheme;
    }
  }
}
`
	haproxyConfig = `global
  maxconn 2000
  nbthread %d
defaults
  mode http
  option forwardfor
  http-reuse always
  timeout connect 5s
  timeout client 60s
  timeout server 60s
frontend users
  bind %s
  default_backend task
backend task
  server task %s
`
	caddyConfig = `{
  admin off
  auto_https off
}
http://:%s {
  bind 127.0.0.1
  reverse_proxy %s {
    transport http {
      keepalive_idle_conns_per_host 1000
    }
  }
}
`
	// frp's defaults are TLS and one multiplexed connection, as with the relay.
	frpsConfig = `bindAddr = "127.0.0.1"
bindPort = %s
vhostHTTPPort = %s
log.level = "error"
`
	frpcConfig = `serverAddr = "127.0.0.1"
serverPort = %s
loginFailExit = false
log.level = "error"
transport.poolCount = 5

[[proxies]]
name = "task"
type = "http"
localPort = %s
customDomains = [%q]
`
)

func (b *bench) nginx(at string) way {
	addr := b.reserve()
	file := b.write("nginx.conf", nginxConfig, runtime.NumCPU(), b.dir, at, addr)
	cmd := b.run(exec.Command("/usr/sbin/nginx", "-c", file, "-p", b.dir, "-e", "stderr"))
	return way{name: "nginx", addr: addr, pids: []int{cmd.Process.Pid}}
}

func (b *bench) haproxy(at string) way {
	addr := b.reserve()
	file := b.write("haproxy.cfg", haproxyConfig, runtime.NumCPU(), addr, at)
	cmd := b.run(exec.Command("/usr/sbin/haproxy", "-db", "-f", file))
	return way{name: "HAProxy", addr: addr, pids: []int{cmd.Process.Pid}}
}

func (b *bench) caddy(at string) way {
	addr := b.reserve()
	cmd := exec.Command("caddy", "run", "--config", b.write("Caddyfile", caddyConfig, portOf(addr), at))
	cmd.Env = append(os.Environ(), "XDG_CONFIG_HOME="+b.dir, "XDG_DATA_HOME="+b.dir)
	return way{name: "Caddy", addr: addr, pids: []int{b.run(cmd).Process.Pid}}
}

// frp starts frp's server, which listens for its client at tunnel, and that client beside the task.
func (b *bench) frp(at, tunnel string) way {
	addr := b.reserve()
	server := b.run(exec.Command("../../build/bin/frps", "-c", b.write("frps.toml", frpsConfig, portOf(tunnel), portOf(addr))))
	client := b.run(exec.Command("../../build/bin/frpc", "-c", b.write("frpc.toml", frpcConfig, portOf(tunnel), portOf(at), host)))
	return way{name: "frp", addr: addr, pids: []int{server.Process.Pid}, relay: []int{client.Process.Pid}}
}

func portOf(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }
