package app

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/settlement/nomad"
)

// An argument passes HCL twice: in the job file, and as a template on the host.
func TestTextStaysTextInTheJob(t *testing.T) {
	evaluate := func(e hclsyntax.Expression, faults hcl.Diagnostics) string {
		v, more := e.Value(nil)
		if faults.Extend(more).HasErrors() {
			t.Fatal(faults, more)
		}
		return v.AsString()
	}
	pieces, random := []string{"$", "%", "{", "}", `"`, `\`, "\n", "a", "€", "${", "~", `${"$"}`}, rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		text := ""
		for range 1 + random.IntN(7) {
			text += pieces[random.IntN(len(pieces))]
		}
		stored := evaluate(hclsyntax.ParseExpression([]byte(jobspec.Quote(nomad.LiteralArg(text))), text, hcl.InitialPos))
		if got := evaluate(hclsyntax.ParseTemplate([]byte(stored), text, hcl.InitialPos)); got != text || nomad.ArgText(stored) != text || nomad.EnvText(nomad.LiteralEnv(text)) != text {
			t.Fatalf("%q is stored as %q, and the task gets %q", text, stored, got)
		}
	}
}

func TestNameOf(t *testing.T) {
	for source, want := range map[string]string{"nginx": "nginx", "registry.example:5000/acme/my_shop:7": "my-shop", "/srv/My Shop/": "my-shop", ".": "app", "no image": ""} {
		if got, err := NameOf(source); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v, want %q", source, got, err, want)
		}
	}
}

// The files in testdata are from release 0.4: NAME.txt is the job file that it wrote, and NAME.json is what Nomad
// made of it. If such an app's settings gave another job now, the next deploy would report edits by hand.
func TestReleasedAppsKeepTheirJobs(t *testing.T) {
	for _, name := range []string{"default", "full", "worker", "scheduled"} {
		var stored api.JobRegisterRequest
		if err := json.Unmarshal(readTestdata(t, name+".json"), &stored); err != nil {
			t.Fatal(err)
		}
		spec := specOf(stored.Job)
		if spec == nil {
			t.Fatalf("%s isn't read as an app", name)
		}
		file, err := spec.HCL()
		if err != nil {
			t.Fatal(err)
		}
		got, want := settingsOf(t, file), settingsOf(t, readTestdata(t, name+".txt"))
		if got != want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, want)
		}
	}
}

func readTestdata(t *testing.T, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// settingsOf lists a job file's blocks and values, without its layout. Only blocks of one type keep their order.
func settingsOf(t *testing.T, text []byte) string {
	t.Helper()
	file, faults := hclsyntax.ParseConfig(text, "job", hcl.InitialPos)
	if faults.HasErrors() {
		t.Fatalf("%v\n%s", faults, text)
	}
	var lines []string
	var walk func(path string, body *hclsyntax.Body)
	walk = func(path string, body *hclsyntax.Body) {
		for name, a := range body.Attributes {
			value := string(a.Expr.Range().SliceBytes(text))
			d, err := time.ParseDuration(strings.Trim(value, `"`))
			if err == nil && !strings.Contains(path, "config") && !strings.Contains(path, "policy") { // Nomad stores those as text
				value = d.String()
			}
			lines = append(lines, fmt.Sprint(path, name, " = ", strings.Fields(value)))
		}
		seen := map[string]int{}
		for _, b := range body.Blocks {
			seen[b.Type]++
			walk(fmt.Sprint(path, b.Type, b.Labels, seen[b.Type], "."), b.Body)
		}
	}
	walk("", file.Body.(*hclsyntax.Body))
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func TestGPUMemoryAdmitsCardsAsTheyAreSold(t *testing.T) {
	for soldGiB, reportedMiB := range map[int]int{16: 15360, 24: 23028, 48: 46068, 80: 81559} {
		spec := Default()
		spec.GPU, spec.GPUs, spec.GPUMemoryMiB = "L4", 1, soldGiB<<10
		resources := spec.job().TaskGroups[0].Tasks[0].Resources
		least := resources.Devices[0].Constraints[1]
		if got := nomad.MiBOf(least.RTarget); least.LTarget != "${device.attr.memory}" || got > reportedMiB || got < soldGiB<<10*9/10 {
			t.Errorf("%d GiB: got %v, want a little less than %d MiB", soldGiB, least, reportedMiB)
		}
		var read Spec
		read.readResources(resources)
		if read.GPU != "L4" || read.GPUMemoryMiB != spec.GPUMemoryMiB {
			t.Errorf("%d GiB is read back as %q with %d MiB", soldGiB, read.GPU, read.GPUMemoryMiB)
		}
	}
}

func TestAnAppRemembersTheSuppliersThatItAvoids(t *testing.T) {
	var stored api.JobRegisterRequest
	if err := json.Unmarshal(readTestdata(t, "default.json"), &stored); err != nil {
		t.Fatal(err)
	}
	spec := specOf(stored.Job)
	spec.NotSuppliers = []string{"ant-farm", "bee-farm"}
	job := spec.job()
	var avoided []string
	for _, c := range job.TaskGroups[0].Constraints {
		if c.LTarget == "${attr.driver.joule.supplier}" && c.Operand == "!=" {
			avoided = append(avoided, c.RTarget)
		}
	}
	stored.Job.Meta = job.Meta
	if again := specOf(stored.Job).NotSuppliers; !slices.Equal(avoided, spec.NotSuppliers) || !slices.Equal(again, spec.NotSuppliers) {
		t.Errorf("the job avoids %q, and its next deploy %q; want %q", avoided, again, spec.NotSuppliers)
	}
}
