package daemon

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/joulecloud/joule/internal/memorys3"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/node"
)

func TestV1_FollowersLeaveTheCatalogToTheLeader(t *testing.T) {
	testkit.Slow(t)
	s := newServers(t, 3, 3)
	nomad, _ := fakeNomad(t)
	testkit.NoError(t, os.WriteFile(s.dir+"/volumes.key", []byte("secret"), 0o600))
	s3 := memorys3.New()
	var nodes [3]atomic.Pointer[node.Node]
	var byLeaders, byFollowers atomic.Int64
	for i := range s.cfgs {
		bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method != http.MethodPut || !strings.Contains(r.URL.Path, "/journals/"):
			case nodes[i].Load().Store().IsLeader():
				byLeaders.Add(1)
			default:
				byFollowers.Add(1)
			}
			s3.ServeHTTP(w, r)
		}))
		t.Cleanup(bucket.Close)
		s.cfgs[i].Nomad, s.cfgs[i].opened = nomad, nodes[i].Store
		s.cfgs[i].Volumes = &VolumesConfig{DownloadGiB: new(1), Downloads: map[string]int{"leaver": 2},
			S3: S3Config{URL: bucket.URL + "/volumes", AccessKey: "id", SecretKeyFile: s.dir + "/volumes.key"}}
	}
	s.start(0, 1, 2)
	s.wait(0, 1, 2)
	s.supplier(0, "lab")
	ctx, api := t.Context(), s.api(0)
	must(api.CreateCustomer(ctx, &joulev1.CreateCustomerRequest{Key: "1", Name: "leaver", Namespace: "leaver"}))
	must(api.Deposit(ctx, &joulev1.DepositRequest{Key: "2", Customer: "leaver", Currency: joulev1.Currency_CURRENCY_USD, Amount: 5e9, Ref: "p"}))
	for i := range s.cfgs {
		volumes := must(client.DialVolumes("http://"+s.cfgs[i].Listen, ""))
		for _, suppliers := range slices.Repeat([][]string{nil, {"lab"}}, 3) {
			must(volumes.LimitVolume(ctx, &joulev1.LimitVolumeRequest{Customer: "leaver", Name: fmt.Sprint("v", i), OnlySuppliers: suppliers}))
		}
		list := must(volumes.ListVolumes(ctx, &joulev1.ListVolumesRequest{Customer: "leaver"}))
		_, err := volumes.RemoveVolume(ctx, &joulev1.RemoveVolumeRequest{Customer: "leaver", Name: "other"})
		if len(list.Volumes) != i+1 || list.GetDownloadLimitBytes() != 2<<30 || !strings.Contains(fmt.Sprint(err), "does not exist") {
			t.Errorf("server %d: got %v and %v", i, list, err)
		}
	}
	if byLeaders.Load() <= byFollowers.Load() { // during an election, a follower may answer by itself
		t.Errorf("leaders have made %d writes, and followers %d", byLeaders.Load(), byFollowers.Load())
	}

	must(api.SuspendCustomer(ctx, &joulev1.SuspendCustomerRequest{Key: "3", Customer: "leaver", Why: "leaves"}))
	closed := must(api.CloseCustomer(ctx, &joulev1.CloseCustomerRequest{Key: "4", Customer: "leaver", Why: "leaves", UsdTo: "x"}))
	if !slices.Equal(closed.Volumes, []string{"v0", "v1", "v2"}) {
		t.Errorf("closing the account gives %v, want its volumes", closed)
	}
}

func TestTheBucketsLimitInTheConfiguration(t *testing.T) {
	block := func(line string) (Config, error) {
		return load(t, "data_dir = \"/data\"\nvolumes {\n"+line+"\ns3 {\nurl = \"https://s3.test/b\"\naccess_key = \"id\"\nsecret_key_file = \"/key\"\n}\n}")
	}
	for value, want := range map[string]string{"-1": "got -1", "2000000": "got 2000000", "0.5": "= 0.5", `"1TB"`: "1TB"} {
		if _, err := block("total_gib = " + value); !strings.Contains(fmt.Sprint(err), "total_gib") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v", value, err)
		}
	}
	for line, want := range map[string]*uint64{"": nil, "total_gib = 0": new(uint64(0)), "total_gib = 3": new(uint64(3 << 30))} {
		if got := must(must(block(line)).Volumes.read()).Total; !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %v", line, got)
		}
	}
}
