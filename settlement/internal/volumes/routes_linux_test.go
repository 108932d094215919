package volumes

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

// routes are the ways in which a directory comes to a user's machine.
var routes = map[string]func(w *world, from, to string) (refused []string, _ error){
	"an archive, as in attached runs": func(w *world, from, to string) ([]string, error) {
		var archive bytes.Buffer
		testkit.NoError(w.t, dirstream.PackSnapshot(&archive, from))
		got, err := dirstream.Unpack(&archive, to, dirstream.InnerLinks)
		return got.Refused, err
	},
	"a snapshot, as in detached runs and volumes": func(w *world, from, to string) ([]string, error) {
		v := w.as(acme, nil, "work")
		testkit.NoError(w.t, v.Put(w.t.Context(), &volume.Copy{Dir: from}))
		return v.Get(w.t.Context(), &volume.Copy{Dir: to})
	},
}

func shellIn(t *testing.T, dir, script string) string {
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", `cd "$0"; `+script, dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// treeOf returns a directory that a script has filled.
func treeOf(t *testing.T, script string) string {
	dir := t.TempDir()
	shellIn(t, dir, "umask 022; "+script)
	return dir
}

func TestR6_EveryRouteGivesTheSameFiles(t *testing.T) {
	const (
		describe = `find . -mindepth 1 -printf '%P %M %l ' -type f -exec cat {} \; -o -printf '\n' | LC_ALL=C sort`
		hub      = `mkdir -p blobs snapshots/main; echo w >blobs/5e; ln -s ../../blobs/5e snapshots/main/model; ln -s .. blobs/up`
		names    = `d=$(printf 'caf\351'); mkdir $d empty; for n in "$d/$d" 'a\b' -rf 'c: *' "$(printf 'x\ny')" $(printf %0255d 0); do echo 1 >"./$n"; done; chmod +x ./-rf`
		earlier  = `echo old >a; ln -s a b; echo old >c; mkdir z; echo mine >z/mine`
	)
	for name, c := range map[string]struct {
		sent, had, want, refused string
		fails                    bool
	}{
		"a model's cache":            {sent: hub, want: hub},
		"the same again":             {sent: hub, had: hub, want: hub},
		"odd names":                  {sent: names, want: names},
		"pipes":                      {sent: `mkfifo p`},
		"links that lead out":        {sent: `mkdir d; ln -s /etc a; ln -s ../.. d/b; ln -s . c; ln -s c/.. e`, want: `mkdir d; ln -s . c`, refused: "a d/b e"},
		"other files stay":           {sent: `echo new >b`, had: earlier, want: earlier + `; rm b; echo new >b`},
		"a file becomes a directory": {sent: `mkdir a; echo new >a/x`, had: `echo old >a`, want: `mkdir a; echo new >a/x`},
		"a link becomes a directory": {sent: `mkdir 1 last; echo 1 >1/x; echo 2 >last/x`, had: `mkdir 1; echo 1 >1/x; ln -s 1 last`,
			want: `mkdir 1 last; echo 1 >1/x; echo 2 >last/x`},
		"the user's inner link":          {sent: `mkdir d; echo new >d/x`, had: `mkdir big; ln -s big d`, want: `mkdir big; ln -s big d; echo new >big/x`},
		"a climb through such a link":    {sent: `mkdir d; ln -s ../x d/l`, had: `ln -s . d`, want: `ln -s . d`, refused: "d/l"},
		"a directory in the way":         {sent: `mkdir c d; for n in a b c/x d/x e z; do echo new >$n; done`, had: earlier, want: earlier, fails: true},
		"the user's link that leads out": {sent: `echo new >a; mkdir d; echo new >d/x`, had: `ln -s .. d`, want: `ln -s .. d`, fails: true},
	} {
		for route, copyDir := range routes {
			t.Run(name+" in "+route, func(t *testing.T) {
				to := treeOf(t, c.had)
				refused, err := copyDir(newWorld(t), treeOf(t, c.sent), to)
				got, want := shellIn(t, to, describe), shellIn(t, treeOf(t, c.want), describe)
				if (err != nil) != c.fails || strings.Join(refused, " ") != c.refused || got != want {
					t.Errorf("got %v, refused %q, and\n%swant\n%s", err, refused, got, want)
				}
			})
		}
	}
}

func TestR6_OldResultsDontReplaceNewerFiles(t *testing.T) {
	w := newWorld(t)
	v := w.as(acme, nil, "work")
	v.Head = w.put("work", files{"older": "run", "newer": "run", "d/x": "run", "future": "run", "missing": "run"})
	c := &volume.Copy{KeepAfter: time.Now().Add(-time.Hour),
		Dir: treeOf(t, `mkdir big; ln -s big d; printf mine | tee d/x older newer future; touch -d yesterday older; touch -d tomorrow future`)}
	testkit.Must(v.Get(t.Context(), c))
	w.dirHas(c.Dir, files{"older": "run", "newer": "mine", "big/x": "mine", "future": "run", "missing": "run"})
	if strings.Join(c.Kept, " ") != "d/x newer" {
		t.Errorf("it says that it has kept %q", c.Kept)
	}
}
