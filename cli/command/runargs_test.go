package command_test

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/command"
)

func TestRunTellsItsFlagsFromTheCommand(t *testing.T) {
	// Words are separated by "|".
	for _, c := range []struct{ line, command, name, env string }{
		{line: "img|ls|-la", command: "ls|-la"},
		{line: "img|df|-h|--help", command: "df|-h|--help"},
		{line: "img|train|--name|x|--output|json", command: "train|--name|x|--output|json"},
		{line: "img|-i|a.mp4|--name|x", command: "-i|a.mp4|--name|x"},
		{line: "img|-h|db|-v", command: "-h|db|-v"},
		{line: "img|--version", command: "--version"},
		{line: "img|grep|-r|--|-x", command: "grep|-r|--|-x"},
		{line: "img|--name|x|--|git|log|--|f", command: "git|log|--|f", name: "x"},
		{line: "img|--name=x|ls|-la", command: "ls|-la", name: "x"},
		{line: "img|ls|--name|x|--|-la", command: "ls|-la", name: "x"},
		{line: "--|img|echo|\u200b a\n||--b= c", command: "echo|\u200b a\n||--b= c"},
		{line: "img|echo|\ufeffa\r", command: "echo|\ufeffa\r"},
		{line: "--env|A=--lr 0.1,SEED=3 \u200b|img", env: "--lr 0.1,SEED=3 \u200b"},
		{line: "img|--env=A= 1,2\u200b", env: " 1,2\u200b"},
	} {
		var got command.JobOptions
		deps := command.Deps{Out: io.Discard, Err: io.Discard, RunJob: func(_ context.Context, o command.JobOptions) (string, int, error) {
			got = o
			return "", 0, nil
		}}
		err := command.Run(t.Context(), deps, strings.Split("joule|--addr|://|run|"+c.line, "|"))
		if err != nil || got.Image != "img" || strings.Join(got.Command, "|") != c.command || got.Name != c.name || got.Env["A"] != c.env {
			t.Errorf("%q: got %+v, %v", c.line, got, err)
		}
	}
}
