package admission

import (
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/confinement"
)

// GuardedDownloadsAttribute is "true" on the Nomad nodes whose artifacts hostd downloads, from public
// addresses only. The settlement servers set it on the nodes that connect through them.
const GuardedDownloadsAttribute = "driver.joule.guarded_downloads"

const guardedDownloads = "${attr." + GuardedDownloadsAttribute + "}"

// hostVariable matches the variables that only the host itself fills in.
var hostVariable = regexp.MustCompile(`\$\{attr\.[a-z0-9._]+\}`)

// CheckArtifact refuses a download that hostd can't guard: any protocol but HTTP and HTTPS, a checksum that
// is downloaded too, and variables with which a job could add one later.
func CheckArtifact(source string, options map[string]string) error {
	plain := hostVariable.ReplaceAllString(source, "x")
	u, err := url.Parse(plain)
	if err != nil || u.Host == "" || !strings.HasPrefix(source, "http://") && !strings.HasPrefix(source, "https://") {
		return refuse("artifact.source", "must begin with http:// or https:// and a host name (got %.100q)", source)
	}
	if strings.Contains(plain, "${") {
		return refuse("artifact.source", "may use no variables but ${attr.NAME} (got %.100q)", source)
	}
	// The download's file name, and the part of an archive after //, become paths on the host.
	_, inArchive, _ := strings.Cut(u.Path, "//")
	for _, name := range append(u.Query()["filename"], options["filename"], inArchive) {
		if slices.Contains(strings.Split(name, "/"), "..") {
			return refuse("artifact", "a file name must have no \"..\" (got %.100q)", name)
		}
	}
	checksums := u.Query()["checksum"]
	for _, name := range slices.Sorted(maps.Keys(options)) {
		if strings.Contains(name+options[name], "${") {
			return refuse("artifact.options", "may use no variables (got %.64q = %.100q)", name, options[name])
		}
		if name == "checksum" {
			checksums = append(checksums, options[name])
		}
	}
	for _, checksum := range checksums {
		if !digest.MatchString(checksum) {
			return refuse("artifact.options.checksum", "must be a digest such as sha256:2c26b4… (got %.100q)", checksum)
		}
	}
	return nil
}

var digest = regexp.MustCompile(`^((md5|sha1|sha256|sha512):)?[0-9a-fA-F]+$`)

// requireGuardedDownloads keeps a group with artifacts away from hosts that would download them unguarded.
func requireGuardedDownloads(group *api.TaskGroup) {
	if downloads(group) {
		require(group, guardedDownloads)
	}
}

// CheckGuarded refuses a stored job whose artifacts or templates could reach a host without its guards.
// Such a job didn't pass Admit.
func CheckGuarded(job *api.Job) error {
	for _, group := range job.TaskGroups {
		if downloads(group) && !requires(group, guardedDownloads) {
			return refuse(within("group", value(group.Name))+"artifact", "this version of the job didn't come through Joule: submit its file again")
		}
		if hasUncheckedTemplate(group) && !requires(group, confinement.Attribute) && !requires(group, guardedClient) {
			return refuse(within("group", value(group.Name))+"template", "this version of the job could run on hosts that don't confine it: submit its file again")
		}
	}
	return nil
}

func downloads(group *api.TaskGroup) bool {
	return slices.ContainsFunc(group.Tasks, func(t *api.Task) bool { return len(t.Artifacts) > 0 })
}
