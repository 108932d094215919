package apps

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/awskey"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/postgres"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

// plainImage is the default image. It has no pgBackRest.
const plainImage = "postgres:17"

const hintImage = "add --image with one that has it: docs/guides/customer/databases.md shows a Dockerfile of two lines"

func dbCommand(b *frame.Builder) *cli.Command {
	leaf := func(name, usage, description string, run func(*frame.Invocation, *postgres.Database) error, flags ...cli.Flag) *cli.Command {
		name, more, _ := strings.Cut(name, " ")
		args := strings.Fields("NAME " + more)
		return b.Command(frame.Leaf{Name: name, Usage: usage, Description: description, Args: args, Flags: append(flags, frame.CustomerFlag()),
			Run: func(in *frame.Invocation) error {
				return withDatabase(in, in.Arg(0), func(d *postgres.Database) error { return run(in, d) })
			}})
	}
	image := func() cli.Flag {
		return frame.TextFlag("image", "`IMAGE` with PostgreSQL 15 or later, and pgBackRest for a bucket; host uses the hosts' own")
	}
	bucket := func() cli.Flag {
		return &cli.StringFlag{Name: "bucket", EnvVars: frame.EnvVars("JOULE_BUCKET"),
			Usage: "`URL` for continuous backups: s3://BUCKET or https://HOST/BUCKET, with the key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"}
	}
	confirm := func() cli.Flag {
		return frame.TextFlag("confirm", "the database's `NAME` again, to confirm the loss of data")
	}
	yes := func() cli.Flag {
		return frame.YesFlag("also overwrite manual edits to the database's job, and drop its replication slots")
	}
	return frame.Group("db", "manage PostgreSQL databases and their backups",
		b.Command(frame.Leaf{Name: "create", Usage: "create a replicated PostgreSQL database", Args: []string{"NAME"}, Run: createDatabase,
			Description: "Example: joule db create shop-db --bucket s3://acme-backups --image registry.example/acme/postgres:17",
			Flags: append([]cli.Flag{bucket(), image(), frame.TextFlag("copies", "`NUMBER` of copies, each with another supplier (default 3)"),
				frame.TextFlag("cpu", "reserved CPU per copy, in `MHZ` (default 1000)"), frame.TextFlag("memory", "memory per copy, in `MIB` (default 1024)"),
				frame.TextFlag("disk", "disk per copy, in `MIB` (default 10000)"), frame.SwitchFlag("public", "accept clients from the internet"),
				frame.TextFlag("restore-after", "`SECONDS` without any copy after which it restores its backup (default 60)"),
				frame.TextFlag("from", "start from the backups at this `URL`, with their password in JOULE_BACKUP_PASSWORD"), frame.CustomerFlag()},
				frame.LocationFlags("the one around which the copies are closest")...)}),
		b.Command(frame.Leaf{Name: "list", Usage: "list databases", Flags: []cli.Flag{frame.CustomerFlag()}, Run: listDatabases}),
		leaf("status", "show a database's copies, disk and backups", "", showDatabase),
		leaf("connect [SQL]", "open psql in the primary, or run SQL there", `Example: joule db connect shop-db "select count(*) from orders"`, connectDatabase),
		leaf("config [PARAMETER=VALUE…]", "show or change PostgreSQL's settings on all copies",
			"Example: joule db config shop-db work_mem=16MB statement_timeout=30s\nAn empty value returns to the default.", configureDatabase,
			frame.YesFlag("restart the database if a parameter needs that")),
		leaf("scale", "change a database's disk, memory or CPU, one copy at a time", "Example: joule db scale shop-db --disk 20000", scaleDatabase,
			frame.TextFlag("cpu", "reserved CPU per copy, in `MHZ`"), frame.TextFlag("memory", "memory per copy, in `MIB`"),
			frame.TextFlag("disk", "disk per copy, in `MIB`"), yes()),
		leaf("import FILE", "load a dump from pg_dump, whole or not at all", "FILE is SQL, or in the custom or tar format, with or without gzip. - is standard input.", importDatabase),
		leaf("export FILE", "write the apps' database as SQL", "FILE - is standard output.", exportDatabase),
		leaf("backup", "make a backup now, give a database a bucket, or replace the bucket's key",
			"With --bucket and the bucket that it has, the key in the environment replaces the stored one.", backUpDatabase, bucket(), image(), yes()),
		leaf("restore", "create another database from a database's backups", "Example: joule db restore shop-db --to '2026-11-05 14:30:00' --name shop-then", restoreDatabase,
			frame.TextFlag("to", "`TIME` to restore, in UTC unless it has a zone, or how long ago, such as 20m (default: the latest)"),
			frame.TextFlag("name", "`NAME` of the new database (default: NAME-restored)")),
		leaf("upgrade", "move a database to another version of PostgreSQL", "The database is offline while it is dumped and loaded. If that fails, the old version returns.", upgradeDatabase,
			image(), frame.SwitchFlag("minor", "the major version stays: replace one copy at a time, without downtime; --image may be left out"),
			frame.SwitchFlag("undo", "return to the image and the data from before the upgrade"), confirm(), yes()),
		leaf("stop", "stop a database, and keep its data", "With a bucket, its tasks end. Without one, it refuses clients, and its copies keep running.", stopDatabase),
		leaf("start", "start a stopped database", "", startDatabase),
		leaf("destroy", "delete a database and its passwords", "Its backups stay in the bucket.", destroyDatabase, confirm()))
}

// withDatabases runs do with the customer's databases.
func withDatabases(in *frame.Invocation, do func(*postgres.Client) error) error {
	return withNomad(in, func(customer string, nomad *app.Client) error {
		return do(&postgres.Client{Nomad: nomad, Customer: customer, Confirmed: in.CLI.Bool("yes"),
			Say:  func(text string) { _, _ = fmt.Fprintln(in.Deps.Err, "  "+output.Clean(text)) },
			Pool: func(job string) ([]*joulev1.PoolMember, error) { return poolMembers(in, customer, job) }})
	})
}

func withDatabase(in *frame.Invocation, name string, do func(*postgres.Database) error) error {
	if err := app.CheckName(name); err != nil {
		return frame.Invalidf("", "the database's name: %v", err)
	}
	return withDatabases(in, func(c *postgres.Client) error {
		d, err := c.Find(in.CLI.Context, name)
		if err != nil {
			return err
		}
		if d == nil {
			return frame.Failf(frame.ExitNotFound, "`joule db list` lists the databases", "there is no database %q", name)
		}
		return do(d)
	})
}

func createDatabase(in *frame.Invocation) error {
	if err := app.CheckName(in.Arg(0)); err != nil {
		return frame.Invalidf("", "NAME: %v", err)
	}
	return withDatabases(in, func(c *postgres.Client) error {
		d := c.New(in.Arg(0))
		numbers := databaseSizes()
		numbers["count"] = numberFlag{name: "copies", least: 2, most: 3, usual: 3}
		numbers["restore_after"] = numberFlag{name: "restore-after", least: 5, most: sizeMax, usual: 60}
		if err := readDatabaseNumbers(in, d, numbers); err != nil {
			return err
		}
		d.Settings["public"], d.Settings["image"] = strconv.FormatBool(in.CLI.Bool("public")), plainImage
		if err := readBucket(in, d); err != nil {
			return err
		}
		if d.Bucket()+d.Settings["source"] != "" && d.Settings["image"] == plainImage {
			return frame.Invalidf(hintImage, "--image: backups need pgBackRest, which %s lacks", plainImage)
		}
		if err := locateDatabase(in, d); err != nil {
			return err
		}
		if err := d.Create(in.CLI.Context); err != nil {
			return err
		}
		if d.Settings["source"] != "" {
			if err := d.ResetPassword(in.CLI.Context); err != nil {
				return err
			}
		}
		if err := d.Prepare(in.CLI.Context); err != nil {
			return err
		}
		hintBackups(in, d)
		return databaseDone(in, d, "runs: `joule deploy IMAGE --db "+d.Name+"` connects an app")
	})
}

func hintBackups(in *frame.Invocation, d *postgres.Database) {
	if d.Bucket() == "" {
		in.Hint("it has no backups: if all its hosts fail or your money runs out, its data is lost permanently, and a stop doesn't end its charges. `joule db backup %s --bucket URL` changes that", d.Name)
		return
	}
	in.Hint("its encrypted backups go to %s. To read them without this cluster, keep a copy of backup_password from `nomad var get nomad/jobs/%s`", d.Bucket(), d.Name)
}

const hintKey = "the bucket's key goes to the database's hosts, whose owners can read it: use a key for this bucket alone, and turn on the bucket's versioning"

var bucketPattern = regexp.MustCompile(`^https://[\w.-]+(:\d{1,5})?(/[\w.-]+)+$`)

// bucketURL reads a flag with a bucket's URL, and returns it in the form https://HOST/BUCKET/PATH.
func bucketURL(in *frame.Invocation, flag, region string) (string, error) {
	text := strings.TrimRight(in.CLI.String(flag), "/")
	if path, ok := strings.CutPrefix(text, "s3://"); ok {
		endpoint, _, err := awskey.Locate(awskey.NamedProfile)
		if err != nil {
			return "", frame.Invalid(err)
		}
		endpoint = cmp.Or(endpoint, "https://s3."+region+".amazonaws.com")
		text = strings.TrimRight(endpoint, "/") + "/" + path
	}
	if text != "" && !bucketPattern.MatchString(text) {
		return "", frame.Invalidf("", "--%s: must be s3://BUCKET or https://HOST/BUCKET, optionally with a path of letters, digits and .-_ (got %q)", flag, frame.Short(text))
	}
	return text, nil
}

// readBucket reads --bucket, --from and --image, and the bucket's key from the environment.
func readBucket(in *frame.Invocation, d *postgres.Database) error {
	region := bucketRegion(d)
	bucket, err := bucketURL(in, "bucket", region)
	if err != nil {
		return err
	}
	source, err := bucketURL(in, "from", region)
	if err != nil {
		return err
	}
	if image := in.CLI.String("image"); image != "" {
		d.Settings["image"] = databaseImage(image)
	}
	if bucket+source == "" {
		return nil
	}
	key, err := readDatabaseKey(d)
	if err != nil {
		return err
	}
	maps.Copy(d.Items, key)
	if source != "" && env("JOULE_BACKUP_PASSWORD") == "" {
		return frame.Invalidf("", "JOULE_BACKUP_PASSWORD: missing, and --from needs it")
	}
	d.Items["backup_password"] = cmp.Or(d.Items["backup_password"], env("JOULE_BACKUP_PASSWORD"), rand.Text())
	in.Hint(hintKey)
	d.Settings["source"] = source
	if bucket != "" {
		d.SetBucket(bucket)
	}
	return nil
}

func env(name string) string { return textfile.Trim(os.Getenv(name)) }

func bucketRegion(d *postgres.Database) string {
	_, region, _ := awskey.Locate(awskey.NamedProfile) // reading the key reports the error
	return cmp.Or(region, d.Items["bucket_region"], "us-east-1")
}

// readDatabaseKey returns the bucket's key, as items of the database's variable.
func readDatabaseKey(d *postgres.Database) (map[string]string, error) {
	found, err := awskey.Read(context.Background(), awskey.NamedProfile)
	if isMissingKey(err) {
		return nil, frame.Invalidf(hintKey, "%w", err)
	}
	if err != nil {
		return nil, frame.Invalid(err)
	}
	if found.SessionToken != "" {
		return nil, frame.Invalidf("create a permanent key for this bucket alone, and unset AWS_SESSION_TOKEN",
			"AWS_SESSION_TOKEN: the key is temporary, and the database's backups would end when it expires")
	}
	key := map[string]string{"bucket_key": found.ID, "bucket_secret": found.Secret, "bucket_region": bucketRegion(d)}
	if found.CA != "" {
		key["bucket_ca"] = found.CA
	}
	return key, nil
}

func databaseImage(image string) string {
	if image == "host" {
		return ""
	}
	return image
}

func databaseDone(in *frame.Invocation, d *postgres.Database, text string) error {
	return in.Value(map[string]any{"database": d.Name, "running": d.Running(), "private_name": postgres.PrivateName(d.Name), "bucket": d.Bucket()}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, d.Name, text)
		return err
	})
}

func needsBucket(d *postgres.Database, what string) error {
	if d.Bucket() != "" {
		return nil
	}
	return frame.Failf(frame.ExitConflict, "`joule db backup "+d.Name+" --bucket URL` gives it one", "nothing was changed: %s has no bucket, so %s", d.Name, what)
}

func backUpDatabase(in *frame.Invocation, d *postgres.Database) error {
	if d.Bucket() != "" {
		return backUpToItsBucket(in, d)
	}
	if err := checkChange(in, d); err != nil {
		return err
	}
	before := maps.Clone(d.Settings)
	if err := readBucket(in, d); err != nil {
		return err
	}
	if err := needsBucket(d, "it has no backups"); err != nil {
		return err
	}
	if d.Settings["image"] == before["image"] {
		if err := d.Run(in.CLI.Context, "", "pgbackrest", "version"); err != nil {
			return frame.Invalidf(hintImage, "nothing was changed, since backups need pgBackRest: %v", err)
		}
	}
	if err := d.Change(in.CLI.Context, before); err != nil {
		return err
	}
	hintBackups(in, d)
	return databaseDone(in, d, "is backed up continuously")
}

// backUpToItsBucket makes a backup. If --bucket names the database's bucket, it takes a new key from the environment.
func backUpToItsBucket(in *frame.Invocation, d *postgres.Database) error {
	base := d.Bucket()[:strings.LastIndex(d.Bucket(), "/")]
	given, err := bucketURL(in, "bucket", bucketRegion(d))
	namesIt := err == nil && (given == base || given == d.Bucket())
	namesAnother := !namesIt && in.CLI.IsSet("bucket") && in.CLI.String("bucket") != os.Getenv("JOULE_BUCKET")
	if namesAnother || in.CLI.IsSet("image") {
		return frame.Failf(frame.ExitConflict, "", "--bucket, --image: %s has the bucket %s already", d.Name, d.Bucket())
	}
	if namesIt && typesBucket(in) && awskey.IsGiven() {
		key, err := readDatabaseKey(d)
		if err != nil {
			return err
		}
		if !d.HasKey(key) {
			in.Hint(hintKey)
			if err := d.ReplaceKey(in.CLI.Context, key); err != nil {
				return err
			}
			return databaseDone(in, d, "has the new key for its bucket")
		}
	}
	if err := d.Run(in.CLI.Context, "", "backup"); err != nil {
		in.Hint("to replace the bucket's key, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and add --bucket %s", base)
		return err
	}
	return databaseDone(in, d, "is backed up")
}

var bucketArgument = regexp.MustCompile(`^--?bucket(=|$)`)

// typesBucket reports whether --bucket is on the command line. JOULE_BUCKET alone must not send a key to the hosts.
func typesBucket(in *frame.Invocation) bool {
	parent := in.CLI.Lineage()[1]
	return slices.ContainsFunc(parent.Args().Slice(), bucketArgument.MatchString)
}

// checkChange refuses to replace the job of a database that is stopped, or that was edited by hand.
func checkChange(in *frame.Invocation, d *postgres.Database) error {
	if err := d.CheckRunning(); err != nil {
		return err
	}
	return d.CheckEdits(in.CLI.Context)
}

// restoreTime reads --to.
func restoreTime(text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if ago, err := durations.Parse(strings.TrimSuffix(text, " ago")); err == nil && ago > 0 {
		return now.Add(-ago), nil
	}
	plain := strings.Replace(strings.TrimSuffix(strings.ToUpper(text), " UTC"), "T", " ", 1)
	for _, clock := range []string{" 15:04:05", " 15:04"} {
		for _, zone := range []string{"", "Z07:00", "Z07", "Z0700", " Z07:00", " Z0700"} {
			if t, err := time.Parse(time.DateOnly+clock+zone, plain); err == nil && !t.After(now) {
				return t, nil
			}
		}
	}
	return time.Time{}, frame.Invalidf("", "--to: must be a past time such as '2026-11-05 14:30:00' in UTC, or 20m (got %q)", frame.Short(text))
}

func restoreDatabase(in *frame.Invocation, d *postgres.Database) error {
	to, err := restoreTime(in.CLI.String("to"), time.Now())
	if err != nil {
		return err
	}
	name := cmp.Or(in.CLI.String("name"), d.Name+"-restored")
	if err := app.CheckName(name); err != nil {
		return frame.Invalidf("", "--name: %v", err)
	}
	if err := needsBucket(d, "it has no backups"); err != nil {
		return err
	}
	restored, err := d.Restore(in.CLI.Context, name, to)
	if err != nil {
		return err
	}
	return databaseDone(in, restored, "runs: `joule deploy --name APP --db "+name+"` moves an app to it")
}

func confirmLoss(in *frame.Invocation, d *postgres.Database, loss string) error {
	if in.CLI.String("confirm") == d.Name {
		return nil
	}
	return frame.Invalidf("add --confirm "+d.Name, "--confirm: must name the database, since %s", loss)
}

func upgradeDatabase(in *frame.Invocation, d *postgres.Database) (err error) {
	ctx, image := in.CLI.Context, in.CLI.String("image")
	switch {
	case in.CLI.Bool("undo"):
		if err := confirmLoss(in, d, "it loses every commit after the upgrade"); err != nil {
			return err
		}
		err = d.Undo(ctx)
	case in.CLI.Bool("minor"):
		if err := checkChange(in, d); err != nil {
			return err
		}
		err = d.UpgradeMinor(ctx, databaseImage(cmp.Or(image, d.Settings["image"])))
	case image == "":
		return frame.Invalidf("", "--image: missing")
	default:
		if err := checkChange(in, d); err != nil {
			return err
		}
		if err := needsBucket(d, "an upgrade would have no way back"); err != nil {
			return err
		}
		err = d.Upgrade(ctx, databaseImage(image))
		if err == nil {
			in.Hint("`joule db upgrade %s --undo` returns to the old version, with the data as of now", d.Name)
		}
	}
	if err != nil {
		return err
	}
	return databaseDone(in, d, "runs "+cmp.Or(d.Settings["image"], "the hosts' PostgreSQL"))
}

func stopDatabase(in *frame.Invocation, d *postgres.Database) error {
	if err := d.Stop(in.CLI.Context); err != nil {
		return err
	}
	hintUsers(in, d.Nomad, d.Name)
	if d.HasTasks() {
		in.Hint("`joule db start %s`, then `joule db backup %[1]s --bucket URL`, makes a stop free", d.Name)
		return databaseDone(in, d, "is stopped, and refuses clients. It has no bucket, so its copies keep running with the data, and are still charged"+databaseCost(in, d))
	}
	if d.Bucket() == "" {
		return databaseDone(in, d, "is stopped already")
	}
	return databaseDone(in, d, "is stopped and costs nothing here. Its data is in its bucket, whose provider bills the storage, and `joule db start "+d.Name+"` brings it back")
}

// databaseCost returns the end of a sentence with what the database's tasks cost, or "" if that isn't known.
func databaseCost(in *frame.Invocation, d *postgres.Database) string {
	resp, err := frame.Call(in, frame.Client.GetJob, &joulev1.GetJobRequest{Customer: d.Customer, Job: d.Name})
	if err != nil {
		return ""
	}
	return ": " + render.HourAndMonth(resp.GetJob().GetCostNusdPerHour())
}

func startDatabase(in *frame.Invocation, d *postgres.Database) error {
	if err := d.Start(in.CLI.Context); err != nil {
		return err
	}
	return databaseDone(in, d, "runs")
}

func destroyDatabase(in *frame.Invocation, d *postgres.Database) error {
	loss := "this deletes the only copies of the data of " + d.Name
	if d.Bucket() != "" {
		loss = "this deletes every copy of " + d.Name + ", and the password of its backups at " + d.Bucket()
	}
	users, err := d.Nomad.UsersOfJob(in.CLI.Context, d.Name)
	if err != nil {
		return err
	}
	if len(users) > 0 {
		loss += ". It is used by " + strings.Join(users, ", ")
	}
	if err := confirmLoss(in, d, loss); err != nil {
		return err
	}
	if err := d.Destroy(in.CLI.Context); err != nil {
		return err
	}
	return databaseDone(in, d, "is destroyed")
}

// attachDatabase reads --db. It gives the app a role, and stores its DATABASE_URL as a secret.
func attachDatabase(in *frame.Invocation, deployment *app.Deployment, s *app.Spec) error {
	const variable, prefix = "DATABASE_URL", "db_"
	name := ""
	if !given(in, "db", &name) {
		return nil
	}
	before := s.Secrets[variable]
	if old, attached := strings.CutPrefix(before, prefix); attached {
		old, _, _ = strings.Cut(old, "_")
		s.Reach = slices.DeleteFunc(slices.Clone(s.Reach), func(to string) bool { return to == postgres.PrivateName(old) })
		delete(s.Secrets, variable)
	}
	if name == "" {
		return nil
	}
	return withDatabase(in, name, func(d *postgres.Database) error {
		s.Reach = slices.Compact(slices.Sorted(slices.Values(append(slices.Clone(s.Reach), postgres.PrivateName(name)))))
		delete(s.Env, variable)
		// A new database with an old name has other passwords, so its generation is a part of the secret's name.
		secret := prefix + name + "_" + d.Items["generation"] + s.Name
		if before == secret {
			s.Secrets[variable] = secret
			return nil
		}
		if deployment.DryRun || in.CLI.Bool("print") {
			in.Hint("a deploy also creates the app's role in %s, and sets %s", name, variable)
			return nil
		}
		url, err := d.Grant(in.CLI.Context, s.Name)
		if err != nil {
			return err
		}
		s.Secrets[variable] = secret
		_, err = frame.Call(in, frame.Client.SetSecret, &joulev1.SetSecretRequest{Customer: deployment.Customer.Name, Name: secret, Value: url})
		return err
	})
}
