package join

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/hcl/v2/hclwrite"

	"github.com/joulecloud/joule/internal/lanaddr"
)

// allowedFile is in the data directory. It lists what invitations have added to hostd.hcl, so that Leave can remove it.
const allowedFile = "allowed-addresses.json"

// privateAddresses are in the supplier's network, which hostd otherwise keeps jobs out of.
type privateAddresses struct {
	Buckets    []string `json:"buckets"`
	Registries []string `json:"registries"`
}

func (a privateAddresses) isEmpty() bool { return len(a.Buckets)+len(a.Registries) == 0 }

// askForPrivate returns the invitation's addresses that hostd.hcl lacks, if the supplier allows them.
func (s *setup) askForPrivate(ctx context.Context) (wanted privateAddresses, _ error) {
	wanted.Registries = without(s.Invitation.Registries, s.cfg.Images.Registries)
	for _, address := range wanted.Registries {
		if err := lanaddr.Check(address); err != nil {
			return wanted, fmt.Errorf("the invitation's registry: %w", err)
		}
	}
	wanted.Buckets = s.privateBuckets(ctx)
	if wanted.isEmpty() {
		return wanted, nil
	}
	s.Say("The cluster uses these private addresses. If you allow them, every customer can make this machine send requests there:")
	for _, address := range wanted.Buckets {
		s.Say("  %s, the bucket for volumes", address)
	}
	for _, address := range wanted.Registries {
		s.Say("  %s, a registry", address)
	}
	if s.AllowPrivate == nil || !s.AllowPrivate() {
		s.Say("They are not allowed, so jobs that need them can't run here. To allow them, repeat this command with --allow-private.")
		return privateAddresses{}, nil
	}
	return wanted, nil
}

// privateBuckets returns the invitation's bucket if it has a private IP address that hostd.hcl lacks.
func (s *setup) privateBuckets(ctx context.Context) []string {
	bucket := s.Invitation.Bucket
	if bucket == "" || slices.Contains(s.cfg.ArtifactHosts, bucket) || !lanaddr.MayBePrivate(ctx, bucket) {
		return nil
	}
	if lanaddr.Check(bucket) != nil {
		s.Say("The cluster's bucket %.260q seems private, so jobs with volumes might not run here. If you trust that address, add it to artifact_hosts in %s.", bucket, ConfigFile)
		return nil
	}
	return []string{bucket}
}

func (s *setup) allowPrivate(config *hclwrite.Body, added privateAddresses) error {
	if added.isEmpty() {
		return nil
	}
	setPrivate(config, slices.Concat(s.cfg.ArtifactHosts, added.Buckets), slices.Concat(s.cfg.Images.Registries, added.Registries))
	all, err := s.readAllowed()
	if err != nil {
		return err
	}
	all.Buckets = append(all.Buckets, added.Buckets...)
	all.Registries = append(all.Registries, added.Registries...)
	text, _ := json.Marshal(all) // strings can't fail
	return s.put(filepath.Join(s.cfg.DataDir, allowedFile), text, 0o600)
}

// forgetPrivate keeps the addresses that the supplier has listed by hand.
func (s *setup) forgetPrivate(config *hclwrite.Body) error {
	added, err := s.readAllowed()
	if !added.isEmpty() {
		setPrivate(config, without(s.cfg.ArtifactHosts, added.Buckets), without(s.cfg.Images.Registries, added.Registries))
	}
	return err
}

func (s *setup) readAllowed() (added privateAddresses, _ error) {
	text, err := os.ReadFile(filepath.Join(s.cfg.DataDir, allowedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return added, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &added)
	}
	return added, err
}

func setPrivate(config *hclwrite.Body, buckets, registries []string) {
	config.SetAttributeValue("artifact_hosts", stringList(buckets))
	block(config, "images").SetAttributeValue("registries", stringList(registries))
}

func without(list, unwanted []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(item string) bool { return slices.Contains(unwanted, item) })
}
