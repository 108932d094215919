package archtest

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// shipped are the programs that people get.
var shipped = []string{"cli/joule", "driver/nomad-driver-joule", "driver/joule-shim", "driver/joule-postgres", "driver/joule-gpu-probe", "driver/joule-gpu-kit"}

// openSource are the licences that a linked module may be under, each with words that
// its text has, and others don't.
var openSource = map[string]*regexp.Regexp{
	"Apache-2.0": regexp.MustCompile(`Apache License,? Version 2\.0`),
	"BSD":        regexp.MustCompile(`Redistribution and use in source and binary forms, with or without modification, are permitted`),
	"MIT":        regexp.MustCompile(`Permission is hereby granted, free of charge, to any person obtaining a copy`),
	"ISC":        regexp.MustCompile(`Permission to use, copy, modify, and(/or)? distribute this software for any purpose with or without fee`),
	"MPL-2.0":    regexp.MustCompile(`Mozilla Public License,? [Vv]ersion 2\.0`),
}

// licenceList has a line for every linked module: its path and its licence.
const licenceList = "licences.txt"

// Everything that a shipped program links is open source, and named with its licence.
func TestLicences(t *testing.T) {
	listed := readLicences(t)
	modules := linkedModules(t)
	for path, dir := range modules {
		licence, ok := listed[path]
		if !ok {
			t.Errorf("%s is linked and not in cli/archtest/%s: read its licence, and if it is one of %q, add a line with both",
				path, licenceList, licenceNames())
			continue
		}
		text := licenceText(t, dir)
		if mark := openSource[licence]; mark == nil || !mark.MatchString(text) {
			t.Errorf("%s is in cli/archtest/%s under %q, and its own text doesn't say so: read %s; what isn't under one of %q can't be linked",
				path, licenceList, licence, dir, licenceNames())
		}
	}
	for path := range listed {
		if modules[path] == "" {
			t.Errorf("%s is linked no more: take it out of cli/archtest/%s", path, licenceList)
		}
	}
}

func licenceNames() []string {
	return slices.Sorted(maps.Keys(openSource))
}

func readLicences(t *testing.T) map[string]string {
	t.Helper()
	b, err := os.ReadFile(licenceList)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for line := range strings.Lines(string(b)) {
		module, licence, ok := strings.Cut(strings.TrimSpace(line), " ")
		if !ok {
			t.Fatalf("%s: got %q, want a module and its licence", licenceList, line)
		}
		out[module] = licence
	}
	return out
}

// linkedModules are the others' modules in what we ship, with their directories.
func linkedModules(t *testing.T) map[string]string {
	t.Helper()
	args := []string{"list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}"}
	for _, main := range shipped {
		args = append(args, module+main)
	}
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = filepath.Join("..", ".."), os.Stderr
	cmd.Env = append(os.Environ(), "CGO_ENABLED=1") // the probe has no files without
	b, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for line := range strings.Lines(string(b)) {
		if path, dir, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			out[path] = dir
		}
	}
	return out
}

// licenceText is all that a module's licence files say, in one line.
func licenceText(t *testing.T, dir string) string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var text []string
	for _, e := range entries {
		if name := strings.ToUpper(e.Name()); strings.HasPrefix(name, "LICEN") || strings.HasPrefix(name, "COPYING") {
			b, err := os.ReadFile(filepath.Join(dir, e.Name()))
			if err != nil {
				t.Fatal(err)
			}
			text = append(text, strings.Fields(strings.ReplaceAll(string(b), ">", ""))...) // some quote it
		}
	}
	return strings.Join(text, " ")
}
