package admin

import (
	"context"
	"strings"

	"github.com/joulecloud/joule/cli/internal/frame"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

// hintLeftovers lists the runs and API keys of a revoked member of a team. They are the team's, so they go on.
func hintLeftovers(in *frame.Invocation, person *joulev1.Person) {
	if person.GetRole() != "customer" {
		return
	}
	runs, err := unfinishedRunsOf(in, person)
	if err != nil {
		in.Hint("the runs of %s can't be listed: %v", person.Name, err)
	}
	if len(runs) > 0 {
		in.Hint("these runs of %s go on until `joule stop RUN --customer %s`: %s", person.Name, person.Subject, strings.Join(runs, ", "))
	}
	found, err := frame.Call(in, frame.Client.ListApiKeys, &joulev1.ListApiKeysRequest{Customer: person.Subject})
	if err != nil {
		in.Hint("the API keys of %s can't be listed: %v", person.Name, err)
	}
	var keys []string
	for _, key := range found.GetApiKeys() {
		if key.CreatedBy == person.Name {
			keys = append(keys, key.Name)
		}
	}
	if len(keys) > 0 {
		in.Hint("these API keys of %s work until `joule key revoke KEY --customer %s`: %s", person.Name, person.Subject, strings.Join(keys, ", "))
	}
}

func unfinishedRunsOf(in *frame.Invocation, person *joulev1.Person) (names []string, _ error) {
	api, err := frame.Dial(in, client.DialRuns)
	if err != nil {
		return nil, err
	}
	request := &joulev1.ListRunsRequest{Customer: person.Subject, PageSize: 1000}
	for {
		ctx, cancel := context.WithTimeout(in.CLI.Context, in.Timeout)
		page, err := api.ListRuns(ctx, request)
		cancel()
		for _, run := range page.GetRuns() {
			if run.Submitter == person.Name && !run.HasEnded() {
				names = append(names, run.Name)
			}
		}
		if page.GetNextPageToken() == 0 {
			return names, err
		}
		request.PageToken = page.NextPageToken
	}
}
