package confinement

import (
	"fmt"
	"path"
	"strings"
	"unicode"
)

// taskNameBytesMax leaves room for what Nomad adds to a task's name in the names of its logs and cgroups.
const taskNameBytesMax = 200

// sharedDir is the directory that an allocation's tasks share. It lies beside their own directories.
const sharedDir = "alloc"

// CheckTaskName returns an error unless the name can be that of the task's own directory.
func CheckTaskName(name string) error {
	switch {
	case name == "", name == ".", name == "..", strings.EqualFold(name, sharedDir):
		return fmt.Errorf(`must not be empty, ".", ".." or %q, since it names the task's directory (got %q)`, sharedDir, name)
	case strings.ContainsAny(name, `/\`), strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("must have no slash or control character (got %.64q)", name)
	case len(name) > taskNameBytesMax:
		return fmt.Errorf("must have at most %d bytes (got %d)", taskNameBytesMax, len(name))
	}
	return nil
}

// dirVariables replaces the variables for a task's directories by paths from the task's own directory.
var dirVariables = strings.NewReplacer(
	"${NOMAD_TASK_DIR}", "local",
	"${NOMAD_SECRETS_DIR}", "secrets",
	"${NOMAD_ALLOC_DIR}", "../"+sharedDir,
)

// TaskPath returns where a path of a job leads from its task's directory. It refuses a path that leaves both
// that directory and the shared one. Other variables stay in the result: Nomad checks the path again with their values.
func TaskPath(written string) (string, error) {
	// Nomad takes an absolute destination as relative to the task's directory.
	relative := path.Join(".", dirVariables.Replace(written))
	leaves := strings.HasPrefix(relative+"/", "../") && !strings.HasPrefix(relative+"/", "../"+sharedDir+"/")
	if leaves || strings.ContainsRune(written, 0) {
		return "", fmt.Errorf("must stay in the task's directory or in ../alloc (got %.100q)", written)
	}
	return relative, nil
}
