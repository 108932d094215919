package freshmachine

import "fmt"

const volumesBlock = `volumes {
  s3 {
    url             = "https://10.77.0.1:8333/volumes"
    access_key      = "id"
    secret_key_file = "/etc/joule/server/volumes.key"
  }
}`

// addVolumes gives a region a bucket on SeaweedFS. Release 0.6 needs TLS for it.
func (r *region) addVolumes() {
	first := r.servers[0]
	shell(first.T, `cp ../../build/seaweedfs/bin/weed '%s/usr/local/bin'; cd '%[1]s/root'
		openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=bucket -addext subjectAltName=IP:10.77.0.1 -keyout bucket.key -out bucket.pem`, first.root)
	first.run(`systemd-run -E AWS_ACCESS_KEY_ID=id -E AWS_SECRET_ACCESS_KEY=secret weed server -dir=/srv -ip=127.0.0.1 -master.telemetry=false \
		-volume.max=0 -master.volumeSizeLimitMB=64 -s3 -s3.ip.bind=0.0.0.0 -s3.port.iceberg=0 -s3.cert.file=/root/bucket.pem -s3.key.file=/root/bucket.key`, "")
	first.await("echo s3.bucket.create -name volumes | weed shell -master 127.0.0.1:9333", "created")
	for _, m := range append([]*machine{r.host}, r.servers...) {
		shell(first.T, "install -D -m 644 -t '%s/etc/ssl/certs' '%s/root/bucket.pem'", m.root, first.root)
	}
	for _, m := range r.servers {
		m.run("echo secret >s3.key; install -m 600 -o $(systemctl show -P User joule-server) s3.key /etc/joule/server/volumes.key", "")
		m.run("echo '"+volumesBlock+"' >>/etc/joule/server.hcl; systemctl restart joule-server", "")
		first.await("joule status", "3 of 3 servers healthy")
	}
	r.host.run(`sed -i /^artifact_hosts/d /etc/joule/hostd.hcl`, "") // --allow-private writes an empty list
	r.host.run(`echo 'artifact_hosts = ["10.77.0.1:8333"]' >>/etc/joule/hostd.hcl; systemctl restart joule-hostd`, "")
	first.await("joule status", "^Healthy")
}

// startWriter starts a run that appends a number to its volume each second, and waits for a snapshot.
func (r *region) startWriter() {
	const script = `until [ -e /local/end ]; do echo $((n += 1)) >>/work/numbers; sleep 1; done; echo $n >/work/last`
	writeShellImage(r.host.T, r.host.root+shellImage)
	r.host.run(fmt.Sprintf("%sjoule run --detach --name writer --cpu 100 --volume work:/work --checkpoint-every 5s docker-archive:%s sh -c '%s'", asCustomer, shellImage, script), "")
	r.host.await(asCustomer+"joule volume get work early; cat early/numbers", "(?m)^3$")
}

// endWriter wants all numbers, from one attempt. A run of the new release must then continue the volume.
func (r *region) endWriter() {
	r.host.run("for dir in /var/lib/joule-nomad/alloc/*/main/local; do touch $dir/end; done", "")
	r.host.Log(r.host.run(asCustomer+"joule wait writer || code=$?; "+asCustomer+"joule logs writer; exit $code", ".*"))
	r.host.run(asCustomer+"joule run --cpu 100 --volume work:/work docker-archive:"+shellImage+" cp /work/numbers /work/copy", "")
	r.host.run(asCustomer+"joule volume get work late; seq $(cat late/last) | cmp - late/copy && wc -l <late/copy", `(?m)^\d\d+$`)
}
