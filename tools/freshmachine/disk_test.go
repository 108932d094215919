package freshmachine

import "testing"

// TestSecondDisk has a bind mount for a disk. It isn't in /etc/fstab, so each boot lacks it.
func TestSecondDisk(t *testing.T) {
	const mount, dir = "mount --bind /srv/disk /mnt/big; ", "/mnt/big/joule-host"
	n := newNetwork(t)
	server, host := n.newMachine(t, "bookworm", "joule-server"), n.newMachine(t, "bookworm", "joule-host")
	server.run(install+"; joule server init --name s1 --address 10.77.0.1 --rate 0.05 --mint 1000000 --test-funds 10", "")
	join := "joule join " + server.run("joule invite --uses 3 --create-supplier --cpu 0.04 --supplier lab", token) + " --data-dir "
	host.run(install+"; mkdir -p /mnt/big /srv/disk; cd /srv/disk; mkdir -p a,b own open used/joule-host; chown nobody own; chmod 777 open; touch file", "")
	refuses := func(dir, why string) { host.run("! "+join+dir, "--data-dir .*"+why) }
	refuses("/mnt/big", "system disk")
	refuses("''", "must be a directory")
	refuses("' '", "must be a directory")
	host.run(mount+"mount -o remount,bind,noexec /mnt/big", "")
	refuses("/mnt/big", "noexec")
	host.run("mount -o remount,bind,exec /mnt/big; mount -t ramfs none /mnt/big", "")
	refuses("/mnt/big", "in memory")
	host.run("umount /mnt/big", "")
	for name, why := range map[string]string{"absent": "mount the disk", "a,b": "only letters", "own": "chown", "open": "chmod",
		"used": "exists already", "file": "not a directory"} {
		refuses("/mnt/big/"+name, why)
	}
	host.run(`cp /etc/joule/hostd.hcl .; sed -i 's/# cache_dir /cache_dir /' /etc/joule/hostd.hcl`, "")
	refuses("/mnt/big", "cache_dir")
	host.run("cp hostd.hcl /etc/joule; ! joule join --data-dir /mnt/big && [ ! -L /etc/joule/disk ]", "joined no cluster")
	host.run("rm -r /mnt/big/*; mkdir /mnt/big/photos; ln -s /mnt/big link; [ ! -e /var/lib/joule/host.key ]", "")

	host.run("mv /usr/lib/cni/portmap .; ! "+join+"link/; [ ! -e /var/lib/joule/host.key ]", "lacks the CNI plugins portmap")
	host.run("cp /bin/false /usr/lib/cni/portmap; ! "+join+"link/", "test task.*portmap")
	host.run("! joule doctor", "hasn't passed: .*portmap")
	host.run("mv portmap /usr/lib/cni; joule join", "earned")
	host.run("ls "+dir+"/alloc/*/test/local/out/test "+dir+"/images/*; [ ! -e /var/lib/joule/images ]; [ ! -e /var/lib/joule-nomad/alloc ]", "")
	host.run("joule join; joule join --data-dir /mnt/big; joule doctor", dir+"/images: .*"+dir+"/alloc: .*this host is ready")
	refuses("/mnt/big/photos", "joule leave")

	host.shutDown()
	host.boot()
	for _, unit := range []string{"joule-hostd", "nomad"} {
		host.await("journalctl -b -u "+unit, "is not mounted")
	}
	host.run("! joule doctor", dir+" is missing")
	host.run("! joule join", dir+" is missing")
	host.run(`[ -z "$(ls -A /mnt/big)" ]; `+mount, "")
	host.await("joule doctor", "this host is ready")

	host.run("joule leave --yes; ! grep -r /mnt/big /etc/joule", "")
	host.run("ls -A /mnt/big", "^photos\n$")
	host.run(join+"/mnt/big --name broken; mount -o rbind,ro /mnt/big /mnt/big", "earned")
	host.run("joule leave --yes; [ ! -e /var/lib/joule/host.key ]", dir+" stays")
	host.shutDown()
	host.boot()
	host.run(mount+"rm -r "+dir, "")
	host.run("mv /var/lib/joule /srv/state; ln -s /srv/state /var/lib/joule; "+join+"/mnt/big --name again", "earned")
	host.run("apt-get purge -y -q joule-host; [ ! -e /etc/joule ]", "")
	host.run("ls -A /mnt/big", "^photos\n$")
}
