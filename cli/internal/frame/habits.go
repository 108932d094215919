package frame

import (
	"slices"
	"strings"
)

// HintLocalDir is for those who try to mount a directory of their own machine.
const HintLocalDir = "a host can't mount your directory: `joule volume put NAME DIR` stores it for --volume NAME:/PATH, and run and map copy --in DIR to /in"

// habits names our spelling of the commands and flags of Docker, Slurm and kubectl. The first row that fits counts.
var habits = []struct {
	after string // the commands in which it applies, by their first word; "joule" is the bare program
	typed string
	hint  string
}{
	{"joule", "ps ls list get queue squeue sacct jobs", "`joule runs` lists runs, and `joule apps` lists apps"},
	{"joule", "describe inspect scontrol events", "`joule runs NAME` shows a run, and `joule apps NAME` an app"},
	{"joule", "cancel scancel kill rm delete", "`joule stop NAME` stops a run or an app"},
	{"joule", "sbatch srun salloc submit", "`joule run IMAGE COMMAND` runs a command; with --detach it returns at once"},
	{"joule", "apply create build push compose up start restart", "`joule deploy` builds, starts or updates an app, and `joule retry NAME` starts a run again"},
	{"joule", "attach sattach", "`joule logs -f NAME` follows the output, and `joule exec NAME` opens a shell"},
	{"joule", "cp", "`joule run` copies --in DIR and --out DIR, and `joule ssh --config` sets up scp"},
	{"joule", "port port-forward", "`joule forward NAME PORT` forwards a port"},
	{"joule", "stats sstat", "`joule top APP` shows what an app uses"},
	{"joule", "rollout", "`joule releases APP` lists versions, and `joule rollback APP` returns to one"},
	{"joule", "sinfo nodes info", "`joule market` shows the hosts on offer, and `joule status` the cluster"},
	{"joule", "config context", "`joule login` lists the contexts, and `joule login --context NAME` switches"},
	{"db key secret service volume", "ls ps get", "the command is called list"},
	{"secret volume", "rm delete", "the command is called remove"},
	{"secret", "create", "the command is called set"},
	{"volume", "create", "`joule volume put NAME DIR` creates a volume, and so does a run's --volume NAME:/PATH"},

	{"run map deploy", "-v --mount", HintLocalDir},
	{"run", "-it -ti -t --tty --pty --interactive", "a run has no terminal: -i passes standard input, and `joule exec NAME` opens a shell in it; for Slurm's -t, use --time-limit"},
	{"exec ssh", "-it -ti -i -t --stdin --tty --interactive", "leave it out: the command always gets standard input, and a terminal if you have one"},
	{"run map", "--rm", "leave it out: the container is always removed"},
	{"run", "-d -dit -itd", "use --detach"},
	{"run map deploy", "-e --export --env-file", "use --env NAME=VALUE, or --secret NAME"},
	{"run", "-p --publish --port", "`joule forward NAME PORT` reaches a run's port, and `joule deploy --port` publishes an app's; for Slurm's -p, use --gpu MODEL"},
	{"map deploy", "-p --publish", "use --port PORT"},
	{"run map exec", "-w --workdir -D --chdir", "change the directory in the command: sh -c 'cd DIR && COMMAND'"},
	{"run map deploy", "--time", "use --time-limit, such as 90m, 2d or 1d12h"},
	{"run map deploy", "-G --gres --gpus-per-node --gpus-per-task --partition", "use --gpus NUMBER and --gpu MODEL"},
	{"run map deploy scale", "-m --mem --mem-per-cpu", "use --memory, such as 2GiB"},
	{"run map deploy scale", "-c --cpus --cpus-per-task", "use --cpu, such as 4cores"},
	{"run", "-J --job-name -h --hostname", "--name NAME names a run, and --help shows the help"},
	{"run", "-a --array -N --nodes --ntasks", "a run is one task: `joule map` spreads inputs over many, and --label groups runs"},
	{"deploy scale", "--replicas", "use --min NUMBER and --max NUMBER"},
	{"runs apps", "-a --all -A --all-namespaces", "leave it out: the list has all of one customer's, which --customer NAME chooses"},
	{"bill budget pay spend", "--customer -n --namespace", "give the customer's name as the first argument"},
	{"joule run map deploy apps runs logs exec stop scale", "-n --namespace -A --account --customer", "your token chooses the customer; an operator puts --customer NAME after the command"},
}

// ourSpelling returns the hint for a word of another program after a command such as "joule run", or "".
func ourSpelling(typed, command string) string {
	after, _, _ := strings.Cut(strings.TrimPrefix(command, "joule "), " ")
	typed = strings.TrimRight(typed, "0123456789:") // as in -c4 and -p80:80
	for _, h := range habits {
		if slices.Contains(strings.Fields(h.after), after) && slices.Contains(strings.Fields(h.typed), typed) {
			return h.hint
		}
	}
	return ""
}
