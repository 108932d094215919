package volumes

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

// rows returns text of several pieces.
func rows(name string) string {
	var text strings.Builder
	for i := range 100_000 {
		fmt.Fprintf(&text, "%d,2026-03-%02d,%s-%d,ok\n", i, 1+i/7000, name, i*i%41)
	}
	return text.String()
}

func TestPiecesAreCompressedUnlessAHostIsOld(t *testing.T) {
	w := inRealTime(t)
	h := w.newHost()
	content := files{"a": rows("laptop"), "b": rows("server")}
	size := int64(len(content["a"]))
	w.put("work", files{"a": content["a"]})
	put, fetched := w.sent.Load(), h.start()
	testkit.WriteFile(t, h.dir+"/b", content["b"])
	if saved := h.end(); max(put, fetched, saved) > size/3 {
		t.Errorf("of %d bytes, %d were put, %d fetched and %d saved", size, put, fetched, saved)
	}
	w.has("work", 0, content)

	w.hasOldHost = true
	h.start()
	saved := h.end()
	w.has("work", 0, content)
	w.put("work", files{"a": content["a"]})
	if put := w.sent.Load() - saved; saved < 2*size || put < size {
		t.Errorf("%d bytes were saved and %d put, want all pieces again in the plain format", saved, put)
	}
}

func TestOnlyTheChangedPartsOfALongListAreSent(t *testing.T) {
	testkit.Slow(t)
	w := inRealTime(t)
	content := files{}
	name := func(i int) string { return fmt.Sprintf("%d/%x", i/1000, sha256.Sum256(fmt.Append(nil, i))) }
	for i := range 12_000 {
		content[name(i)] = fmt.Sprint(i)
	}
	dir := w.dirWith(content)
	put := func() int64 {
		w.sent.Store(0)
		testkit.NoError(t, w.as(acme, nil, "work").Put(t.Context(), &volume.Copy{Dir: dir}))
		return w.sent.Load()
	}
	all, unchanged := put(), put()
	content[name(5)], content[name(5000)] = "laptop", "host"
	testkit.WriteFile(t, dir+"/"+name(5), "laptop")
	changed := put()
	h := w.newHost()
	h.start()
	testkit.WriteFile(t, h.dir+"/"+name(5000), "host")
	if saved := h.end(); unchanged > 0 || max(changed, saved) > all/2 {
		t.Errorf("puts have sent %d, %d and %d bytes, and a host %d", all, unchanged, changed, saved)
	}
	for _, s := range testkit.Must(w.List(t.Context(), acme, "work")).Volumes[0].Snapshots[:2] {
		testkit.Must(w.Remove(t.Context(), acme, "work", s.Id))
	}
	w.cleanUpAfter(0)
	h.start()
	w.dirHas(h.dir, content)

	w.hasOldHost = true
	h.end()
	testkit.Must(volume.Decode(testkit.Must(h.v.Manifest(t.Context(), h.v.Head)))) // it has no parts
}
