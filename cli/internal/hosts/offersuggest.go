package hosts

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func suggestOfferCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "suggest", Usage: "show the prices and utilisation of similar hosts", Args: []string{"[HOST]"}, NotFound: frame.HintHosts,
		Description: "Similar hosts have the same class and GPU models, and take work. Example: joule offer suggest gpu-1",
		Run: func(in *frame.Invocation) error {
			resp, err := frame.Call(in, frame.Client.SuggestOffers, &joulev1.SuggestOffersRequest{Host: in.Arg(0)})
			if err != nil {
				return err
			}
			err = in.Result(resp, 0, func(w io.Writer) error {
				for _, s := range resp.Suggestions {
					if err := writeSuggestion(w, s); err != nil {
						return err
					}
				}
				return nil
			})
			if err == nil && resp.More {
				err = in.Incomplete("there are more hosts: name the one to compare")
			}
			return err
		},
	})
}

func writeSuggestion(w io.Writer, s *joulev1.OfferSuggestion) error {
	h := s.GetHost()
	line := fmt.Sprintf("%s was in use %.0f%% of the last week; ", h.GetName(), float64(s.InUsePpm)/1e4)
	switch {
	case s.SimilarInUsePpm != nil:
		line += fmt.Sprintf("%s: %.0f%%", h.GetSimilar(), float64(*s.SimilarInUsePpm)/1e4)
	case h.GetSimilar() != "":
		line += "compared with " + h.GetSimilar()
	case h.GetTotal() == nil:
		line += "it isn't connected, so its hardware is unknown"
	default:
		line += "no similar host takes work"
	}
	t := render.ReportTable([]string{"USD for"}, "THIS HOST", "THEIR LOWEST", "MEDIAN", "HIGHEST")
	for _, c := range h.GetComparisons() {
		t.Row(strings.TrimSpace(c.Dimension+" "+c.GpuModel), render.USDNumber(c.Own), render.USDNumber(c.Lowest), render.USDNumber(c.Median), render.USDNumber(c.Highest))
	}
	if _, err := fmt.Fprintln(w, output.Clean(line)); err != nil {
		return err
	}
	return t.Write(w)
}
