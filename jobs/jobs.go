// Package jobs embeds the demo's job files, so that programs can run them wherever they are
// installed.
package jobs

import (
	"embed"
	"fmt"
	"os"
	"path/filepath"
)

//go:embed *.nomad.hcl
var files embed.FS

// The names of the files.
const (
	TwoSuppliersFile = "two-suppliers.nomad.hcl" // one workload on a crowd host and on a datacenter host
	ClockFile        = "clock.nomad.hcl"         // an hour of work to watch on the dashboard
	ServiceFile      = "service.nomad.hcl"       // a service with a standby
	GatewayFile      = "gateway.nomad.hcl"       // services behind a gateway
	CapacityFile     = "capacity.nomad.hcl"      // a service whose pool follows its users
	DeployFile       = "deploy.nomad.hcl"        // a service that gets good and bad versions
	DeployPlainFile  = "deploy-plain.nomad.hcl"  // the same without Joule
	PostgresFile     = "postgres.nomad.hcl"      // PostgreSQL with synchronous standbys
	PgbenchFile      = "pgbench.nomad.hcl"       // a client that reaches it by its private name
	RedisFile        = "redis.nomad.hcl"         // Redis with replicas
)

// Postgres returns the text of PostgresFile.
func Postgres() []byte {
	b, _ := files.ReadFile(PostgresFile) // it is embedded
	return b
}

// Write writes a file into dir and returns its path.
func Write(name, dir string) (string, error) {
	b, err := files.ReadFile(name)
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, b, 0o644); err != nil {
		return "", fmt.Errorf("write the job file: %w", err)
	}
	return path, nil
}
