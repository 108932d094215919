package join

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/hashicorp/hcl/v2/hclwrite"
	"github.com/zclconf/go-cty/cty"

	"github.com/joulecloud/joule/driver/internal/datadisk"
)

// diskDirName is the directory that Join makes in --data-dir, and that Leave removes.
const diskDirName = "joule-host"

// plainPath needs no escaping in mount options or in Nomad's configuration.
var plainPath = regexp.MustCompile(`^[\pL\pN/._-]+$`)

// chooseDisk checks --data-dir, and changes nothing. Without that flag, an earlier choice stays.
func (s *setup) chooseDisk(ctx context.Context) error {
	current, isMounted := datadisk.Find("")
	s.disk = current
	if s.DataDir == "" {
		return nil
	}
	dir, err := checkDataDir(ctx, s.DataDir)
	if err != nil {
		return fmt.Errorf("--data-dir %q: %w", s.DataDir, err)
	}
	s.disk = filepath.Join(dir, diskDirName)
	if s.disk == current && isMounted {
		return nil
	}
	if current != "" || exists(s.client.DropIn()) {
		return fmt.Errorf("--data-dir %q: a host's files can't move: run `joule leave`, and join with a new invitation", s.DataDir)
	}
	if _, err := os.Lstat(s.disk); err == nil {
		return fmt.Errorf("--data-dir %q: %s exists already: remove or rename it", s.DataDir, s.disk)
	}
	file, err := readConfig()
	if err == nil && block(file.Body(), "images").GetAttribute("cache_dir") != nil {
		return fmt.Errorf("--data-dir %q: %s puts the images elsewhere: remove the cache_dir line from that file", s.DataDir, ConfigFile)
	}
	return err
}

// checkDataDir returns the directory's absolute path without links.
func checkDataDir(ctx context.Context, dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return "", fmt.Errorf("mount the disk, and make this directory there: %w", err)
	}
	if !plainPath.MatchString(dir) {
		return "", fmt.Errorf("its path may have only letters, digits and / . _ - (got %q)", dir)
	}
	mount, err := run(ctx, "findmnt", "--noheadings", "--raw", "--output", "TARGET,FSTYPE,OPTIONS", "--target", dir)
	if err != nil {
		return "", err
	}
	topmost := mount[strings.LastIndex(mount, "\n")+1:] // an automounted disk lies on another mount
	var mountPoint, fileSystem, options string
	if _, err := fmt.Sscan(topmost, &mountPoint, &fileSystem, &options); err != nil {
		return "", fmt.Errorf("findmnt printed %q: %w", mount, err)
	}
	if slices.Contains([]string{"tmpfs", "devtmpfs", "ramfs"}, fileSystem) {
		return "", fmt.Errorf("%s is in memory (%s), so a restart would lose it: choose a disk", mountPoint, fileSystem)
	}
	if mountPoint == "/" {
		return "", errors.New("it is on the system disk: mount the other disk first")
	}
	if slices.Contains(strings.Split(options, ","), "noexec") {
		return "", fmt.Errorf("tasks couldn't start their programs: mount %s without noexec", mountPoint)
	}
	return dir, checkOnlyRootWrites(dir)
}

// checkOnlyRootWrites makes sure that no other user can replace a part of a directory's path.
func checkOnlyRootWrites(dir string) error {
	for ; dir != "/"; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir + "/")
		if err != nil {
			return err
		}
		isOpen := info.Mode().Perm()&0o022 != 0 && info.Mode()&fs.ModeSticky == 0
		if isOpen || info.Sys().(*syscall.Stat_t).Uid != 0 {
			return fmt.Errorf("other users could replace root's files there: chown root %s; chmod +t %[1]s", dir)
		}
	}
	return nil
}

// setCacheDir points hostd.hcl to the disk that --data-dir names.
func (s *setup) setCacheDir(file *hclwrite.File) {
	if s.DataDir != "" {
		block(file.Body(), "images").SetAttributeValue("cache_dir", cty.StringVal(s.disk+"/images"))
	}
}

func (s *setup) useDisk(context.Context) error {
	if s.DataDir == "" {
		return nil
	}
	file, err := readConfig()
	if err != nil {
		return err
	}
	if current, _ := datadisk.Find(""); current != s.disk {
		// Tasks' files below it belong to root, so no other user may reach them.
		if err := os.Mkdir(s.disk, 0o700); err != nil {
			return err
		}
		if err := os.Symlink(s.disk, datadisk.Link); err != nil {
			return errors.Join(err, os.Remove(s.disk))
		}
		s.Say("Images and tasks' files go to %s.", s.disk)
	}
	s.setCacheDir(file)
	return s.put(ConfigFile, file.Bytes(), 0o644)
}

func (s *setup) leaveDisk(context.Context) error {
	disk, isMounted := datadisk.Find("")
	if filepath.Base(disk) != diskDirName { // there is none, or the link is the owner's
		return nil
	}
	if !isMounted {
		s.Say("  %s stays, because its disk isn't mounted or can't be read", disk)
	} else if err := s.remove(disk); err != nil { // a broken disk must not keep the host from leaving
		s.Say("  %s stays: %v", disk, err)
	}
	file, err := readConfig()
	if err != nil {
		return err
	}
	if s.cfg.Images.CacheDir == disk+"/images" {
		block(file.Body(), "images").RemoveAttribute("cache_dir")
	}
	if err := s.put(ConfigFile, file.Bytes(), 0o644); err != nil {
		return err
	}
	return os.Remove(datadisk.Link)
}
