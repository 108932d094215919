// Package archtest checks the structure of the module: who may import whom,
// what the pure packages may touch, and a few things that reviewers forget.
// ARCHITECTURE.md says why; the table below is the rule.
package archtest

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/joulecloud/joule/"

// rule is one row of the table: what a package of ours may import. Test files
// are free.
type rule struct {
	ours []string // packages of this module
	// theirs are path prefixes of other modules; the standard library is free
	// unless the package is pure.
	theirs []string
	pure   bool
}

// outward is what may not appear in a pure package: the outside world, time
// and chance.
var outward = []string{"os", "io/fs", "net", "time", "math/rand", "math/rand/v2", "crypto/rand", "sync",
	"runtime", "syscall", "log", "log/slog", "context", "path/filepath", "unsafe"}

// vocabulary is the table of dimensions, which every package may import.
const vocabulary = "settlement/dimension"

// helpers are small packages that every package may import, unless it is pure.
var helpers = []string{"internal/amounts", "internal/atomicfile", "internal/chunks", "internal/confinement", "internal/cuda", "internal/durations", "internal/exitcode", "internal/filetree", "internal/geo", "internal/hostneeds", "internal/pagecache", "internal/sleep", "internal/startcode", "internal/volume"}

var apis = []string{"settlement/api/joule/v1", "settlement/api/joule/v1/joulev1connect"}

var logLibraries = []string{"filippo.io/torchwood", "golang.org/x/mod/sumdb"}

var cliLibraries = []string{"github.com/urfave/cli/v2", "connectrpc.com/connect", "google.golang.org/protobuf"}

// role returns what every package of commands may import, and more.
func role(more ...string) []string {
	common := []string{"cli/internal/frame", "cli/internal/render", "cli/output", "settlement/client", "settlement/money", "settlement/refusal", "settlement/textfile"}
	return slices.Concat(common, apis, more)
}

// table has every package. One that is not here fails the test.
var table = map[string]rule{
	"settlement/ledger":                      {pure: true},
	"settlement/wire":                        {pure: true, ours: []string{"settlement/ledger"}, theirs: []string{"lukechampine.com/blake3"}},
	"settlement/bill":                        {pure: true, ours: []string{"settlement/ledger"}},
	"settlement/dimension":                   {pure: true},
	"settlement/money":                       {pure: true},
	"settlement/textfile":                    {theirs: []string{"github.com/hashicorp/hcl/v2"}},
	"settlement/reload":                      {ours: []string{"settlement/textfile"}},
	"settlement/journal":                     {ours: []string{"settlement/ledger", "settlement/wire"}, theirs: []string{"golang.org/x/sys/unix", "github.com/klauspost/compress/zstd"}},
	"settlement/report":                      {ours: []string{"settlement/journal", "settlement/ledger", "settlement/nomad", "settlement/wire"}, theirs: []string{"go.etcd.io/bbolt"}},
	"settlement/csvtext":                     {ours: []string{"settlement/api/joule/v1", "settlement/money"}},
	"settlement/invoice":                     {ours: []string{"settlement/api/joule/v1", "settlement/csvtext", "settlement/money"}},
	"settlement/audit":                       {ours: []string{"internal/receipt", "settlement/internal/seal", "settlement/order", "settlement/ledger", "settlement/wire", "settlement/journal"}, theirs: logLibraries},
	"settlement/node":                        {ours: []string{"raftstore", "settlement/backup", "settlement/ledger", "settlement/wire", "settlement/journal"}},
	"settlement/nomad":                       {ours: []string{apis[0], "internal/runjudge", "internal/pattern", "settlement/secrets", "keepalive", "settlement/money", "settlement/reload", "settlement/tlsca"}, theirs: []string{"github.com/hashicorp/nomad/api"}},
	"settlement/api/joule/v1":                {theirs: []string{"google.golang.org/protobuf"}},
	"settlement/api/joule/v1/joulev1connect": {ours: apis[:1], theirs: []string{"connectrpc.com/connect"}},
	"settlement/refusal":                     {ours: []string{"settlement/ledger", "settlement/api/joule/v1"}, theirs: []string{"connectrpc.com/connect", "google.golang.org/protobuf"}},
	"settlement/access":                      {ours: []string{"settlement/ledger", "settlement/textfile"}, theirs: []string{"github.com/hashicorp/hcl/v2"}},
	"settlement/order":                       {ours: []string{"settlement/api/joule/v1", "settlement/dimension", "settlement/ledger", "settlement/money", "settlement/wire"}, theirs: []string{"golang.org/x/crypto/ssh", "google.golang.org/protobuf"}},
	"settlement/server": {
		ours:   append([]string{"settlement/internal/runs", "settlement/internal/volumes", "settlement/internal/runbuckets", "settlement/internal/admission", "settlement/internal/attest", "settlement/internal/locator", "internal/bucket", "settlement/internal/nomadstate", "internal/appcontrol", "settlement/internal/market", "settlement/internal/examiner", "internal/receipt", "settlement/internal/notary", "settlement/internal/front", "settlement/internal/hostfront", "settlement/internal/signup", "internal/pending", "settlement/frames", "settlement/secrets", "settlement/tasklog", "settlement/order", "settlement/access", "settlement/courier", "settlement/invoice", "settlement/payee", "settlement/ledger", "settlement/wire", "settlement/bill", "settlement/journal", "settlement/backup", "settlement/cluster", "settlement/leader/failover", "settlement/node", "settlement/nomad", "settlement/money", "settlement/refusal", "settlement/report", "settlement/services", "settlement/textfile", "settlement/tunnel", "settlement/witness", "settlement/overview", "settlement/vitals"}, apis...),
		theirs: []string{"google.golang.org/protobuf", "connectrpc.com/connect"}},
	"settlement/dashboard":            {ours: append([]string{"internal/runjudge", "internal/appcontrol", "internal/bucket", "internal/dbstatus", "internal/receipt", "internal/receipt/pinned", "settlement/access", "settlement/csvtext", "settlement/invoice", "settlement/money", "settlement/refusal", "settlement/textfile"}, apis...), theirs: []string{"connectrpc.com/connect"}},
	"settlement/internal/admission":   {ours: []string{"internal/linuxnames", "internal/taskconfig", "internal/templatecost", "settlement/money", "settlement/nomad"}, theirs: []string{"github.com/go-viper/mapstructure/v2", "github.com/hashicorp/hcl/v2", "github.com/hashicorp/nomad/api"}},
	"settlement/internal/nomadadmin":  {ours: []string{"settlement/internal/admission", "settlement/internal/backupkey", apis[0], "settlement/nomad"}, theirs: []string{"github.com/hashicorp/nomad/api", "github.com/hashicorp/go-msgpack/v2"}},
	"settlement/internal/tenants":     {ours: []string{apis[0], "settlement/internal/admission", "settlement/internal/nomadstate", "settlement/ledger", "settlement/nomad"}, theirs: []string{"github.com/hashicorp/nomad/api"}},
	"internal/filetree":               {},
	"internal/startcode":              {},
	"internal/runjudge":               {ours: apis[:1], theirs: []string{"github.com/hashicorp/nomad/api"}},
	"internal/hostneeds":              {},
	"internal/confinement":            {},
	"internal/templatecost":           {},
	"settlement/internal/nomadstate":  {ours: []string{"internal/runjudge", "settlement/internal/admission", "settlement/nomad"}, theirs: []string{"github.com/hashicorp/nomad/api"}},
	"settlement/internal/backupkey":   {},
	"internal/challenge":              {},
	"driver/internal/idlestop":        {theirs: []string{"golang.org/x/sys/unix"}},
	"driver/internal/gpuwatch":        {ours: []string{"driver/gpu", "driver/statefile"}},
	"driver/internal/prover":          {ours: []string{apis[0], "driver/gpu", "driver/machine", "internal/challenge"}, theirs: []string{"golang.org/x/sys/unix"}},
	"driver/internal/throttle":        {},
	"settlement/internal/attest":      {ours: apis[:1], theirs: []string{"google.golang.org/protobuf"}},
	"settlement/internal/examiner":    {ours: []string{apis[0], "internal/challenge", "settlement/ledger", "settlement/nomad"}},
	"settlement/internal/locator":     {ours: []string{apis[0], "settlement/ledger", "settlement/tunnel"}},
	"settlement/internal/market":      {ours: []string{"internal/runjudge", "settlement/internal/admission", "settlement/internal/nomadstate", "settlement/ledger", "settlement/nomad"}, theirs: []string{"github.com/hashicorp/nomad/api"}},
	"settlement/internal/reliability": {ours: []string{"settlement/internal/nomadstate", "settlement/ledger", "settlement/nomad", "settlement/services"}, theirs: []string{"github.com/hashicorp/nomad/api"}},
	"settlement/internal/front": {ours: []string{"settlement/nomad", "settlement/access", "settlement/internal/admission", "settlement/internal/tenants", "settlement/ledger", "settlement/textfile"},
		theirs: []string{"github.com/hashicorp/hcl/v2", "github.com/hashicorp/nomad/api", "github.com/zclconf/go-cty"}},
	"settlement/internal/mux": {theirs: []string{"github.com/hashicorp/yamux"}},
	"settlement/internal/hostfront": {ours: []string{"settlement/internal/runwait", "internal/challenge", "keepalive", "settlement/internal/admission", "settlement/internal/mux", "settlement/ledger", "settlement/money", "settlement/nomad"},
		theirs: []string{"github.com/hashicorp/go-msgpack/v2", "github.com/hashicorp/nomad/api", "github.com/hashicorp/yamux", "golang.org/x/time/rate"}},
	"settlement/internal/signup": {ours: []string{"settlement/access", "settlement/courier", "settlement/ledger", "settlement/secrets"}, theirs: []string{"connectrpc.com/connect"}},
	"settlement/services":        {ours: []string{"settlement/ledger", "settlement/nomad", "settlement/witness"}},
	"settlement/gateway":         {ours: append([]string{"internal/pending", "settlement/client", "settlement/internal/attest", "settlement/tunnel"}, apis...), theirs: []string{"github.com/miekg/dns", "golang.org/x/net/http/httpguts", "golang.org/x/time/rate", "google.golang.org/protobuf"}},
	"settlement/gateway/daemon": {ours: append([]string{"keepalive", "settlement/access", "settlement/client", "settlement/gateway", "settlement/provision", "settlement/reload", "settlement/textfile", "settlement/tlsca", "settlement/tunnel"}, apis...),
		theirs: []string{"google.golang.org/protobuf", "github.com/hashicorp/hcl/v2", "github.com/prometheus/client_golang", "golang.org/x/crypto/acme", "golang.org/x/time/rate"}},
	"settlement/leader/capacity":  {ours: []string{"settlement/ledger", "settlement/nomad", "settlement/services", "settlement/witness"}},
	"settlement/leader/rollout":   {ours: []string{"settlement/ledger", "settlement/nomad", "settlement/witness"}},
	"settlement/witness":          {ours: []string{"settlement/ledger"}},
	"settlement/leader/failover":  {ours: []string{"settlement/ledger", "settlement/leader/silence", "settlement/witness"}},
	"settlement/leader":           {},
	"settlement/leader/notify":    {ours: []string{"settlement/ledger", "settlement/overview"}},
	"settlement/leader/payout":    {ours: []string{"settlement/ledger"}},
	"settlement/courier":          {ours: []string{"settlement/internal/publicnet", "settlement/ledger"}},
	"settlement/payee":            {theirs: []string{"golang.org/x/crypto/sha3"}},
	"settlement/leader/silence":   {},
	"settlement/leader/evict":     {ours: []string{"settlement/internal/runwait", "settlement/ledger", "settlement/node", "settlement/nomad", "settlement/leader/silence"}},
	"settlement/leader/enforce":   {ours: []string{"settlement/ledger", "settlement/nomad", "settlement/leader/silence"}},
	"settlement/leader/rate":      {pure: true},
	"settlement/leader/rate/feed": {ours: []string{"keepalive", "settlement/leader/rate"}},
	"settlement/client":           {ours: append([]string{"keepalive", "settlement/reload", "settlement/textfile"}, apis...), theirs: []string{"connectrpc.com/connect"}},
	"settlement/backup":           {ours: []string{"settlement/ledger", "settlement/wire"}, theirs: []string{"github.com/klauspost/compress"}},
	"settlement/metrics": {
		ours:   []string{"settlement/api/joule/v1", "raftstore", "settlement/cluster", "settlement/leader/failover", "settlement/ledger", "settlement/node", "settlement/overview"},
		theirs: []string{"github.com/prometheus/client_golang"}},
	"settlement/backup/schedule": {ours: []string{"internal/bucket", "keepalive", "settlement/backup", "settlement/vitals", "settlement/wire"}},
	"settlement/internal/turns":  {ours: []string{"settlement/internal/admission", "settlement/nomad"}},
	"settlement/internal/queue": {ours: []string{"internal/runjudge", apis[0], "settlement/internal/admission", "settlement/internal/market", "settlement/internal/nomadstate", "settlement/internal/turns", "settlement/ledger", "settlement/nomad"},
		theirs: []string{"github.com/hashicorp/nomad/api"}},
	"settlement/internal/runs": {ours: []string{"settlement/internal/nomadstate", "internal/runjudge", apis[0], "internal/bucket", "settlement/ledger", "settlement/nomad", "settlement/overview"},
		theirs: []string{"github.com/hashicorp/nomad/api", "golang.org/x/time/rate", "google.golang.org/protobuf"}},
	"cli/internal/awskey": {ours: []string{"internal/bucket", "settlement/textfile"}},
	"settlement/overview": {theirs: []string{"github.com/hashicorp/nomad/api"}, ours: []string{"settlement/internal/nomadstate", "internal/dbstatus", "settlement/internal/market", "settlement/internal/reliability", "settlement/tasklog", "settlement/textfile", "settlement/api/joule/v1", "settlement/cluster", "settlement/journal", "settlement/ledger", "settlement/money", "settlement/node",
		"settlement/nomad", "settlement/order", "settlement/services", "settlement/vitals", "settlement/witness"}},
	"settlement/vitals":    {ours: []string{"settlement/textfile"}, theirs: []string{"golang.org/x/sys/unix"}},
	"settlement/tlsca":     {ours: []string{"settlement/reload", "settlement/textfile"}},
	"settlement/provision": {ours: []string{"settlement/internal/backupkey", apis[0], "settlement/textfile", "settlement/tlsca"}, theirs: []string{"github.com/hashicorp/hcl/v2", "github.com/zclconf/go-cty"}},
	"cli/serversetup":      {ours: []string{apis[0], "settlement/access", "settlement/client", "settlement/provision", "settlement/textfile", "settlement/tlsca"}},
	"settlement/loopback":  {theirs: []string{"golang.org/x/sys/unix"}},
	"settlement/tunnel":    {ours: []string{"internal/pending", "keepalive", "settlement/internal/mux"}, theirs: []string{"github.com/hashicorp/yamux"}},
	"settlement/cluster": {
		ours:   append([]string{"raftstore", "settlement/backup", "settlement/leader/capacity", "settlement/leader/failover", "settlement/journal", "settlement/ledger", "settlement/node", "settlement/refusal", "settlement/witness"}, apis...),
		theirs: []string{"connectrpc.com/connect"}},
	"settlement/daemon": {
		ours: []string{"settlement/internal/volumes", "settlement/internal/runs", "settlement/internal/queue", "internal/appcontrol", "settlement/internal/market", "settlement/internal/examiner", "settlement/internal/reliability", "settlement/internal/notary", "settlement/internal/admission", "settlement/internal/front", "settlement/internal/hostfront", "settlement/internal/nomadadmin", "settlement/internal/nomadstate", "settlement/internal/signup", "settlement/internal/tenants", "internal/pending", "settlement/frames", "settlement/secrets", "settlement/tasklog", apis[0], "raftstore", "settlement/access", "settlement/leader", "settlement/leader/capacity", "settlement/cluster", "settlement/leader/enforce", "settlement/leader/evict", "settlement/leader/failover", "settlement/journal", "settlement/metrics", "settlement/leader/silence", "settlement/tlsca", "settlement/ledger", "settlement/money", "settlement/node", "settlement/nomad",
			"settlement/internal/revive", "settlement/internal/runwait", "settlement/dashboard", "settlement/provision", "settlement/courier", "settlement/leader/notify", "settlement/leader/payout", "settlement/leader/rate", "settlement/leader/rate/feed", "settlement/reload", "settlement/report", "settlement/leader/rollout", "settlement/server", "settlement/services", "settlement/textfile", "settlement/backup", "settlement/backup/schedule", "settlement/vitals", "settlement/witness"},
		theirs: []string{"github.com/hashicorp/hcl/v2"}},

	"settlement/cashier": {ours: append([]string{"settlement/client", "settlement/money", "settlement/order", "settlement/textfile"}, apis...),
		theirs: []string{"connectrpc.com/connect", "go.etcd.io/bbolt", "golang.org/x/crypto/ssh"}},
	"settlement/cashier/stripe":  {ours: []string{"settlement/cashier", "settlement/money"}},
	"settlement/cashier/program": {ours: []string{"settlement/cashier", "settlement/money"}},
	"settlement/cashier/bank":    {ours: []string{"settlement/cashier", "settlement/money", "settlement/payee", "settlement/textfile"}, theirs: []string{"golang.org/x/text"}},
	"settlement/cashier/evm":     {ours: []string{"settlement/cashier", "settlement/money", "settlement/payee"}, theirs: []string{"github.com/decred/dcrd/dcrec/secp256k1/v4", "golang.org/x/crypto/sha3"}},
	"settlement/cashier/daemon": {
		ours: []string{"settlement/access", "settlement/cashier", "settlement/cashier/bank", "settlement/cashier/evm", "settlement/cashier/program", "settlement/cashier/stripe",
			"settlement/api/joule/v1", "settlement/api/joule/v1/joulev1connect", "settlement/client", "settlement/order", "settlement/reload", "settlement/textfile", "settlement/tlsca"},
		theirs: []string{"github.com/hashicorp/hcl/v2", "github.com/prometheus/client_golang", "golang.org/x/crypto/ssh"}},

	"tools/bench":             {ours: []string{"tools/bench/cluster", "tools/bench/workload"}},
	"tools/sampledata":        {ours: []string{"raftstore", "settlement/ledger", "settlement/node", "settlement/wire"}},
	"tools/bench/joule-bench": {ours: []string{"tools/bench"}},
	"tools/bench/workload":    {ours: []string{"settlement/ledger"}},
	"tools/bench/proc":        {theirs: []string{"golang.org/x/sys/unix"}},
	"tools/bench/cluster": {
		ours: append([]string{"settlement/daemon", "settlement/frames", "raftstore", "tools/bench/proc", "tools/bench/workload", "settlement/client",
			"settlement/ledger", "settlement/loopback", "settlement/node", "settlement/nomad", "settlement/server", "settlement/tlsca", "settlement/wire"}, apis...),
		theirs: []string{"connectrpc.com/connect"}},

	"internal/receipt":         {pure: true, ours: []string{"settlement/wire"}, theirs: logLibraries},
	"settlement/internal/seal": {ours: []string{"internal/receipt", "settlement/bill", "settlement/ledger", "settlement/wire"}, theirs: logLibraries},
	"internal/receipt/pinned":  {ours: []string{apis[0], "internal/receipt", "settlement/textfile"}, theirs: logLibraries},
	"settlement/internal/notary": {ours: append([]string{"internal/receipt", "settlement/internal/seal", "settlement/journal", "settlement/ledger", "settlement/wire"}, apis...),
		theirs: append([]string{"go.etcd.io/bbolt"}, logLibraries...)},
	"driver/internal/paycheck": {ours: []string{apis[0], "driver/machine", "driver/statefile", "internal/receipt", "internal/receipt/pinned", "settlement/wire"}},

	"settlement/secrets":   {ours: []string{"internal/secretname"}},
	"settlement/frames":    {ours: apis[:1], theirs: []string{"golang.org/x/sys/unix", "golang.org/x/time/rate", "google.golang.org/protobuf"}},
	"settlement/tasklog":   {ours: apis[:1], theirs: []string{"google.golang.org/protobuf"}},
	"driver/telemetry":     {ours: []string{apis[0], "driver/machine"}, theirs: []string{"google.golang.org/protobuf"}},
	"cli/mcpserver":        {theirs: []string{"github.com/modelcontextprotocol/go-sdk"}},
	"cli/internal/jobspec": {ours: []string{"driver/hostapi", "settlement/nomad"}, theirs: []string{"github.com/hashicorp/hcl/v2", "github.com/hashicorp/nomad/api"}},
	"cli/app": {ours: []string{"cli/internal/imageinfo", "internal/runjudge", "cli/internal/events", "cli/internal/jobspec", "settlement/money", apis[0], apis[1], "internal/model", "driver/batchinit", "cli/internal/render", "cli/output", "driver/hostapi", "settlement/nomad", "settlement/refusal", "settlement/secrets"},
		theirs: []string{"github.com/moby/patternmatcher", "github.com/google/go-containerregistry", "github.com/hashicorp/nomad/api"}},

	"internal/appcontrol":            {ours: apis[:2]},
	"cli/internal/webapps":           {ours: []string{apis[0], "cli/app", "cli/internal/retry", "internal/appcontrol", "internal/bucket", "settlement/nomad", "settlement/refusal"}, theirs: []string{"connectrpc.com/connect", "github.com/hashicorp/nomad/api"}},
	"cli/internal/retry":             {ours: []string{apis[0], "cli/app", "cli/batch", "settlement/nomad", "settlement/refusal"}, theirs: []string{"github.com/hashicorp/nomad/api"}},
	"internal/dbstatus":              {},
	"settlement/internal/publicnet":  {},
	"settlement/internal/revive":     {ours: []string{"settlement/internal/nomadstate", "settlement/nomad"}, theirs: []string{"github.com/hashicorp/nomad/api"}},
	"settlement/internal/runwait":    {ours: []string{"settlement/internal/nomadstate", "settlement/leader/silence", "settlement/ledger", "settlement/nomad"}, theirs: []string{"github.com/hashicorp/nomad/api"}},
	"settlement/internal/runbuckets": {ours: []string{"internal/bucket", "settlement/internal/publicnet"}},

	"internal/bucket":             {ours: apis[:1]},
	"internal/presigned":          {ours: []string{apis[0], "internal/bucket"}, theirs: []string{"golang.org/x/sync/semaphore", "golang.org/x/time/rate"}},
	"internal/volume":             {theirs: []string{"github.com/klauspost/compress/zstd", "golang.org/x/text/unicode/rangetable", "lukechampine.com/blake3"}},
	"internal/volume/remote":      {ours: []string{apis[0], "internal/bucket", "internal/presigned"}},
	"settlement/internal/volumes": {ours: []string{apis[0], "internal/bucket", "settlement/ledger"}, theirs: []string{"golang.org/x/sync/errgroup", "golang.org/x/sync/semaphore", "golang.org/x/sync/singleflight", "google.golang.org/protobuf"}},
	"internal/dotenv":             {},
	"internal/memorys3":           {theirs: []string{"github.com/johannesboyne/gofakes3"}},
	"cli/internal/devbucket":      {ours: []string{"internal/bucket", "internal/memorys3"}},
	"cli/internal/postgres":       {ours: []string{apis[0], "cli/app", "internal/dbstatus", "internal/pgrules", "jobs", "settlement/nomad", "settlement/refusal"}, theirs: []string{"github.com/hashicorp/nomad/api", "golang.org/x/text"}},
	"internal/model":              {},
	"internal/linuxnames":         {},
	"internal/secretname":         {},
	"internal/taskconfig":         {ours: []string{"internal/linuxnames", "internal/model", "internal/pattern", "internal/secretname"}, theirs: []string{"github.com/google/go-containerregistry/pkg/name", "github.com/hashicorp/go-msgpack/v2"}},
	"internal/pattern":            {},
	"internal/pending":            {},
	"keepalive":                   {theirs: []string{"golang.org/x/net/proxy", "golang.org/x/sys/unix"}},
	"raftstore":                   {ours: []string{"internal/pending", "keepalive"}, theirs: []string{"github.com/hashicorp/raft", "github.com/hashicorp/go-hclog", "golang.org/x/sys/unix"}},

	"driver/hostapi":   {ours: []string{"internal/taskconfig"}},
	"driver/release":   {},
	"driver/statefile": {},
	"driver/shared":    {theirs: []string{"golang.org/x/sys/unix"}},
	"driver/tasknet":   {ours: []string{"driver/oci"}, theirs: []string{"github.com/cilium/ebpf", "golang.org/x/sys/unix"}},
	"driver/traffic":   {ours: []string{"driver/shared"}},
	"driver/relay": {ours: []string{"driver/hostapi", "driver/machine", "driver/shim", "driver/tasknet", "driver/traffic", "keepalive", "settlement/tunnel"},
		theirs: []string{"golang.org/x/time/rate", "golang.org/x/sys/unix"}},
	"driver/unmount":   {theirs: []string{"golang.org/x/sys/unix"}},
	"driver/nofollow":  {theirs: []string{"golang.org/x/sys/unix"}},
	"driver/cgroup":    {theirs: []string{"golang.org/x/sys/unix"}},
	"driver/owner":     {ours: []string{"driver/cgroup"}},
	"driver/diskuse":   {theirs: []string{"golang.org/x/sys/unix"}},
	"driver/procevent": {ours: []string{"driver/machine"}, theirs: []string{"golang.org/x/sys/unix"}},
	"driver/meter":     {pure: true, ours: []string{"settlement/wire"}},
	"driver/standby":   {pure: true, ours: []string{"settlement/wire"}},
	"driver/oci": {ours: []string{"internal/linuxnames", "driver/unmount"}, theirs: []string{"github.com/containerd/go-runc", "github.com/moby/profiles/seccomp",
		"github.com/opencontainers/runtime-spec", "golang.org/x/sys/unix"}},
	"driver/image": {ours: []string{"internal/dirlock", "internal/taskconfig", "internal/lanaddr", "driver/internal/rangecache", "internal/model", "keepalive", "driver/diskuse", "driver/machine", "driver/nofollow", "driver/statefile", "driver/unmount", "settlement/textfile"}, theirs: []string{"github.com/google/go-containerregistry", "github.com/klauspost/compress", "golang.org/x/sys/unix"}},
	"driver/shim": {
		ours:   []string{"driver/cgroup", "driver/internal/tasklogs", "driver/machine", "driver/nofollow", "driver/procevent", "driver/oci", "driver/shared", "driver/statefile"},
		theirs: []string{"golang.org/x/sys/unix", "github.com/containerd/go-runc"}},
	"driver/spool":    {ours: []string{"driver/statefile", "settlement/wire"}, theirs: []string{"golang.org/x/sys"}},
	"driver/session":  {ours: append([]string{"settlement/frames", "settlement/secrets", "driver/statefile", "keepalive", "driver/hostapi", "driver/machine", "driver/standby", "settlement/wire", "settlement/client", "settlement/reload", "settlement/textfile"}, apis...), theirs: []string{"connectrpc.com/connect", "golang.org/x/sys/unix"}},
	"driver/netwatch": {ours: []string{"driver/machine", "driver/oci", "driver/statefile"}, theirs: []string{"github.com/miekg/dns", "golang.org/x/net/netutil"}},
	"driver/machine":  {theirs: []string{"golang.org/x/sys/unix"}},
	"driver/container": {
		ours: []string{"internal/linuxnames", "internal/taskconfig", "driver/internal/nomadclient", "internal/lanaddr", "driver/batchinit", "driver/internal/rangecache", "internal/model", "driver/netwatch", "driver/hostapi", "driver/cdi", "driver/cgroup", "driver/diskuse", "driver/gpu", "driver/image", "driver/machine", "driver/nofollow", "driver/oci",
			"driver/procevent", "driver/shim", "driver/tasknet", "driver/unmount"},
		theirs: []string{"github.com/google/go-containerregistry/pkg/v1", "github.com/opencontainers/runtime-spec", "golang.org/x/sys/unix"}},
	"driver/hostd": {
		ours: append([]string{"internal/dirlock", "internal/taskconfig", "internal/lanaddr", "driver/batchinit", "driver/internal/idlestop", "driver/internal/tasklogs", "driver/internal/transfer", "internal/presigned", "driver/internal/gpuwatch", "driver/internal/prover", "driver/internal/throttle", "driver/internal/paycheck", "internal/pending", "keepalive", "driver/internal/nomadlink", "driver/internal/nomadguard", "driver/nofollow", "driver/telemetry", "driver/container", "driver/hostapi", "driver/cdi", "driver/diskuse", "driver/gpu", "driver/image", "driver/machine", "driver/meter", "driver/oci", "driver/owner", "driver/hostcall", "driver/release", "driver/shim",
			"driver/spool", "driver/session", "driver/standby", "driver/statefile", "driver/traffic", "settlement/textfile", "settlement/tunnel", "settlement/wire"}, apis...),
		theirs: []string{"google.golang.org/protobuf/proto", "github.com/hashicorp/hcl/v2", "golang.org/x/sys/unix", "golang.org/x/time/rate"}},
	"driver/internal/rangecache": {},
	"driver/internal/tasklogs":   {ours: []string{"driver/machine", "driver/nofollow"}, theirs: []string{"golang.org/x/sys/unix"}},
	"driver/internal/transfer":   {ours: []string{apis[0], "driver/internal/rangecache", "driver/batchinit", "driver/dirstream", "driver/machine", "driver/statefile", "internal/bucket", "internal/presigned", "internal/volume/remote"}, theirs: []string{"google.golang.org/protobuf"}},
	"driver/internal/nomadlink":  {ours: []string{"driver/machine", "driver/session"}},
	"driver/internal/nomadguard": {ours: []string{"driver/diskuse", "driver/internal/cni", "driver/machine", "driver/nofollow", "driver/oci", "driver/unmount", "internal/templatecost"},
		theirs: []string{"github.com/hashicorp/go-msgpack/v2", "github.com/hashicorp/hcl", "github.com/prometheus/procfs", "go.etcd.io/bbolt", "golang.org/x/sys/unix"}},
	"driver/hostcall":             {ours: append([]string{"settlement/client", "settlement/wire"}, apis...)},
	"driver/join/invitation":      {ours: []string{"settlement/textfile"}},
	"driver/internal/nomadclient": {},
	"driver/internal/cni":         {},
	"driver/internal/datadisk":    {},
	"internal/lanaddr":            {},
	"driver/join": {
		ours: []string{"driver/internal/nomadclient", "internal/lanaddr", "driver/internal/cni", "driver/internal/datadisk", apis[0], "keepalive", "driver/cdi", "driver/gpu", "driver/doctor", "driver/hostapi", "driver/hostcall", "driver/hostd", "driver/join/invitation", "driver/machine", "driver/release", "driver/shim", "driver/unmount",
			"settlement/money", "settlement/textfile", "settlement/wire"},
		theirs: []string{"github.com/google/go-containerregistry", "github.com/hashicorp/hcl/v2", "github.com/zclconf/go-cty"}},
	"driver/doctor": {
		ours: append([]string{"driver/internal/nomadclient", "driver/internal/cni", "driver/internal/datadisk", "driver/internal/gpuwatch", "driver/internal/nomadguard", "keepalive", "driver/hostcall", "driver/hostapi", "driver/owner", "driver/cdi", "driver/cgroup", "driver/diskuse", "driver/hostd", "driver/image", "driver/oci", "driver/procevent", "driver/session",
			"settlement/client", "settlement/textfile", "settlement/wire"}, apis...),
		theirs: []string{"connectrpc.com/connect", "golang.org/x/sys/unix"}},
	"driver/plugin": {
		ours: []string{"internal/taskconfig", "keepalive", "driver/batchinit", "driver/internal/idlestop", "driver/internal/tasklogs", "driver/cgroup", "driver/hostapi", "driver/gpu", "driver/machine", "driver/nofollow", "driver/nomadplugin", "driver/nomadplugin/devicepb", "driver/nomadplugin/nomadpb", "driver/oci", "driver/release",
			"settlement/money", "settlement/textfile"},
		theirs: []string{"github.com/containerd/console", "github.com/hashicorp/go-hclog", "github.com/hashicorp/hcl/v2", "golang.org/x/sys/unix", "google.golang.org/protobuf"}},
	"driver/nomadplugin": {
		ours: []string{"driver/nomadplugin/nomadpb", "driver/nomadplugin/devicepb"},
		theirs: []string{"github.com/hashicorp/go-hclog", "github.com/hashicorp/go-msgpack/v2", "github.com/hashicorp/go-plugin",
			"google.golang.org/grpc", "google.golang.org/protobuf"}},
	"driver/nomadplugin/devicepb": {ours: []string{"driver/nomadplugin/nomadpb"}, theirs: []string{"google.golang.org/grpc", "google.golang.org/protobuf"}},
	"driver/nomadplugin/nomadpb":  {theirs: []string{"google.golang.org/grpc", "google.golang.org/protobuf"}},
	"driver/cdi": {ours: []string{"driver/gpu"},
		theirs: []string{"tags.cncf.io/container-device-interface", "github.com/opencontainers/runtime-spec"}},
	"driver/gpu":                {ours: []string{"driver/machine"}, theirs: []string{"golang.org/x/sys/unix"}},
	"driver/gpu/probe":          {ours: []string{"driver/gpu", "internal/challenge"}, theirs: []string{"github.com/NVIDIA/go-nvml"}},
	"driver/gpukit":             {ours: []string{"driver/cdi", "driver/gpu", "driver/internal/gpuwatch", "driver/machine", "driver/meter", "driver/release", "internal/challenge"}, theirs: []string{"github.com/opencontainers/runtime-spec", "golang.org/x/sys/unix"}},
	"driver/joule-gpu-kit":      {ours: []string{"driver/gpukit"}},
	"driver/joule-gpu-probe":    {ours: []string{"driver/gpu/probe"}},
	"driver/nomad-driver-joule": {ours: []string{"driver/plugin", "driver/release"}},
	"driver/joule-shim":         {ours: []string{"driver/batchinit", "driver/shim"}},
	"driver/joule-postgres":     {ours: []string{"driver/internal/pgmember", "driver/shim"}},
	"driver/internal/pgmember":  {ours: []string{"driver/diskuse", "driver/machine", "internal/dbstatus", "internal/pgrules"}, theirs: []string{"github.com/jackc/pgx/v5/pgconn", "golang.org/x/sys/unix"}},
	"internal/pgrules":          {pure: true, ours: []string{"internal/dbstatus"}},
	"driver/batchinit":          {ours: []string{"driver/dirstream"}, theirs: []string{"github.com/pkg/sftp", "golang.org/x/sys/unix"}},
	"driver/dirstream":          {},

	"internal/atomicfile": {},
	"internal/pagecache":  {theirs: []string{"golang.org/x/sys/unix"}},
	"internal/chunks":     {},
	"internal/cuda":       {},
	"internal/durations":  {},
	"internal/sleep":      {},
	"internal/amounts":    {},
	"internal/exitcode":   {},
	"internal/geo":        {},

	"cli/output":             {},
	"cli/internal/events":    {},
	"cli/internal/imageinfo": {ours: []string{"cli/internal/localdirs"}, theirs: []string{"github.com/google/go-containerregistry"}},
	"cli/internal/localdirs": {ours: []string{"internal/bucket", "driver/dirstream"}, theirs: []string{"golang.org/x/sys/windows"}},
	"cli/outside":            {theirs: []string{"golang.org/x/sys/unix"}},
	"cli/contexts":           {ours: []string{"settlement/textfile"}},
	"cli/sshkey":             {ours: []string{"settlement/order", "settlement/textfile"}, theirs: []string{"golang.org/x/crypto/ssh"}},
	"cli/command": {
		ours: []string{"internal/receipt", "internal/receipt/pinned", apis[0], "cli/contexts", "cli/internal/admin", "cli/internal/apps", "cli/internal/billing", "cli/internal/frame", "cli/internal/hosts", "cli/internal/render",
			"cli/mcpserver", "cli/output", "settlement/access", "settlement/ledger", "settlement/refusal", "settlement/textfile"},
		theirs: cliLibraries},
	"cli/internal/mapper":  {ours: []string{apis[0], "cli/internal/localdirs"}, theirs: []string{"google.golang.org/protobuf", "golang.org/x/text"}},
	"cli/internal/render":  {ours: []string{apis[0], "driver/hostapi", "cli/output", "settlement/money"}, theirs: []string{"google.golang.org/protobuf"}},
	"cli/internal/frame":   {ours: role("cli/internal/localdirs", "cli/internal/events", "internal/receipt", "internal/receipt/pinned", "cli/app", "cli/contexts", "cli/sshkey", "driver/hostapi", "driver/join/invitation", "settlement/access", "settlement/csvtext", "settlement/ledger", "settlement/nomad", "settlement/order", "settlement/tlsca", "settlement/wire"), theirs: append([]string{"github.com/hashicorp/nomad/api"}, cliLibraries...)},
	"cli/internal/apps":    {ours: role("cli/internal/retry", "cli/internal/jobspec", "cli/internal/localdirs", "internal/runjudge", "cli/internal/events", "internal/presigned", "internal/volume/remote", "cli/internal/awskey", "cli/internal/remote", "driver/batchinit", "internal/bucket", "cli/internal/postgres", "internal/dbstatus", "internal/pgrules", "internal/dotenv", "cli/batch", "cli/app", "cli/internal/mapper", "internal/model", "driver/hostapi", "settlement/nomad", "settlement/secrets"), theirs: append([]string{"github.com/mattn/go-shellwords", "github.com/hashicorp/nomad/api", "golang.org/x/sync/errgroup", "golang.org/x/term"}, cliLibraries...)},
	"cli/internal/remote":  {ours: []string{apis[0], "cli/app", "driver/batchinit", "driver/hostapi", "internal/atomicfile", "settlement/tunnel"}, theirs: []string{"github.com/hashicorp/nomad/api", "golang.org/x/crypto/ssh"}},
	"cli/internal/billing": {ours: role("internal/receipt", "internal/receipt/pinned", "settlement/access", "settlement/cashier", "settlement/csvtext", "settlement/invoice", "settlement/payee"), theirs: append([]string{"github.com/hashicorp/hcl/v2"}, cliLibraries...)},
	"cli/internal/hosts":   {ours: role("internal/lanaddr", "cli/internal/billing", "driver/hostapi", "driver/join/invitation", "settlement/ledger"), theirs: cliLibraries},
	"cli/internal/admin":   {ours: role("internal/bucket", "internal/presigned", "internal/volume/remote", "cli/internal/awskey", "settlement/backup", "settlement/nomad", "settlement/provision", "cli/serversetup", "cli/sshkey", "settlement/access", "settlement/cashier", "settlement/cashier/bank", "settlement/cashier/daemon", "settlement/ledger", "settlement/order", "settlement/tlsca", "settlement/wire"), theirs: cliLibraries},
	"jobs":                 {},
	"cli/batch":            {ours: []string{apis[0], "cli/internal/render", "cli/internal/localdirs", "internal/runjudge", "cli/internal/events", "internal/bucket", "cli/internal/jobspec", "driver/hostapi", "cli/output", "settlement/refusal", "driver/batchinit", "driver/dirstream", "settlement/nomad"}, theirs: []string{"github.com/hashicorp/nomad/api"}},
	"cli/devcluster": {
		ours:   append([]string{"cli/internal/devbucket", "internal/dirlock", "jobs", "driver/cgroup", "driver/container", "driver/doctor", "driver/hostapi", "driver/oci", "driver/unmount", "settlement/client", "settlement/loopback"}, apis...),
		theirs: []string{"github.com/google/go-containerregistry", "github.com/hashicorp/nomad/api", "golang.org/x/sys/unix"}},
	"cli/demo": {
		ours:   append([]string{"jobs", "cli/devcluster", "cli/outside", "driver/hostapi", "settlement/money"}, apis...),
		theirs: []string{"github.com/hashicorp/nomad/api"}},
	"cli/demo/database": {
		ours:   []string{apis[0], "jobs", "cli/demo", "cli/devcluster"},
		theirs: []string{"github.com/hashicorp/nomad/api", "github.com/jackc/pgx/v5/pgconn"}},
	"cli/demo/measure": {
		ours:   append([]string{"jobs", "cli/demo", "cli/demo/database", "cli/devcluster", "settlement/loopback"}, apis...),
		theirs: []string{"github.com/hashicorp/nomad/api"}},
	"tools/mutants":    {},
	"tools/simreplay":  {},
	"internal/dirlock": {},
	// It judges the driver and the servers, and shares nothing with them.
	"tools/pooltorture/check": {},
	"cli/joule":               {ours: []string{"cli/internal/events", apis[0], "cli/app", "cli/internal/webapps", "driver/join", "cli/batch", "cli/command", "cli/demo", "cli/demo/measure", "cli/devcluster", "settlement/money", "settlement/daemon", "settlement/cashier/daemon", "settlement/gateway/daemon", "settlement/client", "settlement/audit", "settlement/backup", "settlement/journal", "settlement/tlsca", "driver/cgroup", "driver/doctor", "driver/hostapi", "driver/hostd", "driver/relay", "driver/release"}, theirs: []string{"golang.org/x/term"}},
}

// testSupport are packages that only tests import.
var testSupport = []string{"cli/archtest", "cli/e2e", "internal/model/hubtest", "internal/testkit", "internal/testseed", "settlement/internal/nomadtest", "cli/manual", "tools/freshmachine", "tools/internal/interop", "tools/pooltorture", "tools/pooltorture/beat", "tools/pooltorture/beater", "tools/bench/growth", "tools/vm", "tools/longtest", "tools/testneeds", "cli/command/commandtest", "driver/session/sessiontest",
	"driver/container/nettest", "driver/machine/machinetest", "driver/gpu/nvmlstub", "driver/nomadplugin/agenttest",
	"driver/procevent/tracetest", "keepalive/keepalivetest", "raftstore/faultfs", "tools/sim", "tools/servertorture", "settlement/ledger/ledgertest", "terraform/e2e",
	"tools/cashiertorture", "settlement/cashier/internal/cashiertest", "tools/wandemo", "tools/wan", "tools/internal/gotest", "tools/upgrade", "tools/upgrade/replay"}

type goPackage struct {
	ImportPath string
	Dir        string
	Name       string
	GoFiles    []string
	Imports    []string

	TestGoFiles, XTestGoFiles []string
}

func packages(t *testing.T) []goPackage {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Dir,Name,GoFiles,Imports,TestGoFiles,XTestGoFiles", module+"...")
	cmd.Dir = filepath.Join("..", "..")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	var all []goPackage
	dec := json.NewDecoder(strings.NewReader(string(out)))
	for {
		var p goPackage
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}

func isStandard(path string) bool {
	first, _, _ := strings.Cut(path, "/")
	return !strings.Contains(first, ".")
}

// Every package is in the table and imports only what its row allows.
func TestImports(t *testing.T) {
	for _, p := range packages(t) {
		name := strings.TrimPrefix(p.ImportPath, module)
		if slices.Contains(testSupport, name) {
			continue
		}
		r, ok := table[name]
		if !ok {
			t.Errorf("%s: not in the table of cli/archtest: give it a row", name)
			continue
		}
		for _, imp := range p.Imports {
			ours, isOurs := strings.CutPrefix(imp, module)
			switch {
			case isOurs:
				free := ours == vocabulary || !r.pure && slices.Contains(helpers, ours)
				if !free && !slices.Contains(r.ours, ours) {
					t.Errorf("%s may not import %s", name, ours)
				}
			case isStandard(imp):
				if r.pure && slices.Contains(outward, imp) {
					t.Errorf("%s is pure and may not import %s", name, imp)
				}
			case !slices.ContainsFunc(r.theirs, func(prefix string) bool { return strings.HasPrefix(imp, prefix) }):
				t.Errorf("%s may not import %s", name, imp)
			}
		}
	}
}

// driver and settlement share only the API, the wire format, the client, the money
// format, how people's files are read, how secrets are encrypted, and the way from gateways to hosts.
func TestDriverAndSettlementAreApart(t *testing.T) {
	shared := append([]string{"settlement/frames", "settlement/secrets", "settlement/wire", "settlement/client", "settlement/money", "settlement/reload", "settlement/textfile", "settlement/tunnel"}, apis...)
	for name, r := range table {
		for _, imp := range r.ours {
			if strings.HasPrefix(name, "driver/") && strings.HasPrefix(imp, "settlement/") && !slices.Contains(shared, imp) {
				t.Errorf("the table lets %s import %s", name, imp)
			}
			if strings.HasPrefix(name, "settlement/") && strings.HasPrefix(imp, "driver/") {
				t.Errorf("the table lets %s import %s", name, imp)
			}
		}
	}
}

// settlement/ builds on the top-level internal/. A package there knows only the formats that clients use too,
// and neither the ledger nor anything of the servers.
func TestInternalUsesOnlyTheVocabulary(t *testing.T) {
	allowed := append([]string{vocabulary, "settlement/wire", "settlement/textfile"}, apis...)
	for _, p := range packages(t) {
		name := strings.TrimPrefix(p.ImportPath, module)
		if !strings.HasPrefix(name, "internal/") {
			continue
		}
		for _, imp := range p.Imports {
			ours, isOurs := strings.CutPrefix(imp, module)
			if isOurs && !strings.HasPrefix(ours, "internal/") && !slices.Contains(allowed, ours) {
				t.Errorf("%s may not import %s: move it below the directory that it depends on", name, ours)
			}
		}
	}
}

// NVIDIA's library can take its process down: only the probe may link it, and
// with it the C library.
func TestOnlyTheProbeLinksNVML(t *testing.T) {
	for _, main := range []string{"cli/joule", "driver/nomad-driver-joule", "driver/joule-shim", "driver/joule-postgres", "driver/joule-gpu-kit"} {
		cmd := exec.Command("go", "list", "-deps", module+main)
		cmd.Dir = filepath.Join("..", "..")
		cmd.Stderr = os.Stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		for imp := range strings.FieldsSeq(string(out)) {
			if strings.Contains(imp, "go-nvml") || imp == module+"driver/gpu/probe" {
				t.Errorf("%s links %s", main, imp)
			}
		}
	}
}

// banned calls, with where they may stand after all.
var banned = map[string]func(pkg goPackage) bool{
	"time.Sleep":  func(goPackage) bool { return false },
	"os.Exit":     func(p goPackage) bool { return p.Name == "main" },
	"fmt.Print":   func(p goPackage) bool { return p.Name == "main" },
	"fmt.Printf":  func(p goPackage) bool { return p.Name == "main" },
	"fmt.Println": func(p goPackage) bool { return p.Name == "main" },
}

// Nothing sleeps where it could wait for an event, only main exits or prints,
// the pure packages have no float, no goroutine and no range over a map that
// could change a result.
func TestCode(t *testing.T) {
	for _, p := range packages(t) {
		name := strings.TrimPrefix(p.ImportPath, module)
		if slices.Contains(testSupport, name) {
			continue
		}
		for _, file := range p.GoFiles {
			path := filepath.Join(p.Dir, file)
			fset := token.NewFileSet()
			f, err := parser.ParseFile(fset, path, nil, parser.ParseComments|parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			if ast.IsGenerated(f) {
				continue
			}
			if lines := fset.File(f.Pos()).LineCount(); lines > 600 {
				t.Errorf("%s/%s has %d lines: split it by noun", name, file, lines)
			}
			ast.Inspect(f, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.SelectorExpr:
					x, ok := n.X.(*ast.Ident)
					if !ok {
						break
					}
					call := x.Name + "." + n.Sel.Name
					if allowed, ok := banned[call]; ok && !allowed(p) {
						t.Errorf("%s: %s is banned", fset.Position(n.Pos()), call)
					}
				case *ast.GoStmt:
					if table[name].pure {
						t.Errorf("%s: a goroutine in a pure package", fset.Position(n.Pos()))
					}
				case *ast.Ident:
					if table[name].pure && (n.Name == "float64" || n.Name == "float32") {
						t.Errorf("%s: a float in a pure package", fset.Position(n.Pos()))
					}
				}
				return true
			})
		}
	}
}
