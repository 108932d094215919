package image

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/tools/testneeds"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// Files of OpenShift's users, and of a company's directory, are theirs in a task as well,
// also where an older version unpacked them.
func TestHighOwners(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv))
	if err := s.CanMapIDs(); err != nil {
		t.Skipf("needs id-mapped mounts: %v", err)
	}
	im := s.mustPull(t, srv.push(t, "app:1", build(t, v1.Config{}, tarOf(t,
		entry{name: "openshift", uid: 1000620000, gid: 0}, entry{name: "last", uid: idMax, gid: 65536},
		entry{name: "etc/"}, entry{name: "etc/passwd", body: "app:x:200100:300100::/:/bin/sh\n"}))))
	check := func(id string) {
		t.Helper()
		r := mustMount(t, s, im, id, RootOptions{MapIDs: true, IDs: []uint32{100000, 7}})
		for name, want := range map[string][2]uint32{"openshift": {1000620000, 0}, "last": {idMax, 65536}, "etc/passwd": {0, 0}} {
			uid, ok1 := r.IDs.onHost(want[0])
			gid, ok2 := r.IDs.onHost(want[1])
			if st := statOf(t, filepath.Join(r.Dir, name)); !ok1 || !ok2 || st.Uid != uid || st.Gid != gid {
				t.Errorf("%s: got owner %d:%d, want %d:%d", name, st.Uid, st.Gid, uid, gid)
			}
		}
		for _, id := range []uint32{100000, 200100, 300100} {
			if _, ok := r.IDs.onHost(id); !ok {
				t.Errorf("the task has no id %d: %+v", id, r.IDs)
			}
		}
		if err := s.Unmount(id); err != nil {
			t.Fatal(err)
		}
	}
	check("new")
	for l, st := range s.layers {
		path := s.path(layersDir, l, layerFile)
		rec, err := statefile.Read[layerRecord](path)
		if err != nil {
			t.Fatal(err)
		}
		if rec.High = nil; statefile.Write(path, rec) != nil {
			t.Fatal("not written")
		}
		st.rec.High = nil
	}
	check("old")
	// Two tasks share none of them, on the host.
	one, two := IDs{First: idsFirst}.withHigh(blocks{1 << 20}), IDs{First: idsFirst + IDsPerTask}.withHigh(blocks{1 << 20})
	if a, _ := one.onHost(1 << 20); two.hasHostID(a) {
		t.Errorf("two tasks have the host's id %d", a)
	}
}

// What more users than a kernel maps own is nobody's, and the image runs all the same.
func TestMoreOwnersThanAKernelMaps(t *testing.T) {
	testneeds.Root(t)
	var all blocks
	for i := range uint32(1000) {
		all.add(4294000000 + i*highBlock)
	}
	ns, err := userNamespace(IDs{First: idsFirst}.withHigh(all))
	if err != nil || len(all) != highBlocksMax {
		t.Fatalf("%d blocks: %v", len(all), err)
	}
	if err := ns.Close(); err != nil {
		t.Error(err)
	}
}

// What Nomad leaves of a high owner's in a task's secrets is given to the task's.
func TestHighOwnersOfSecrets(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "key"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(filepath.Join(dir, "key"), 100000, 0); err != nil {
		t.Skipf("needs root, to give a file to user 100000: %v", err)
	}
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Close(fd) }()
	ids := IDs{First: idsFirst}.withHigh(blocks{100000 &^ (highBlock - 1)})
	o := &owner{top: fd, ids: ids, watches: &watches{}}
	want, _ := ids.onHost(100000)
	for range 2 {
		if err := o.give(fd, "key"); err != nil {
			t.Fatal(err)
		}
		if st := statOf(t, filepath.Join(dir, "key")); st.Uid != want || st.Gid != idsFirst {
			t.Errorf("got %d:%d, want %d:%d", st.Uid, st.Gid, want, idsFirst)
		}
	}
}
