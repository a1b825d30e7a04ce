// Answers fills files of cases with what the real engines make of them: Go's text/template and html/template with the
// functions of Prometheus and of Alertmanager. ../answers.rs says how to run it, and what a file looks like.
package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
	"time"

	alertmanager "github.com/prometheus/alertmanager/template"
	"github.com/prometheus/alertmanager/types"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	prometheus "github.com/prometheus/prometheus/template"
)

// What rules put before each template.
const prelude = `{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}{{$externalURL := .ExternalURL}}{{$value := .Value}}`

var firstLine = regexp.MustCompile(`template: t:1:(\d+): `)

func query(_ context.Context, text string, _ time.Time) (promql.Vector, error) {
	series := func(value float64, pairs ...string) promql.Sample {
		return promql.Sample{Metric: labels.FromStrings(pairs...), F: value}
	}
	switch text {
	case "up":
		return promql.Vector{
			series(1, "__name__", "up", "instance", "b:1"),
			series(0, "__name__", "up", "instance", "a:1", "zone", "x"),
			series(2.5, "__name__", "up", "instance", "c:1"),
		}, nil
	case "one":
		return promql.Vector{series(1e6, "__value__", "text")}, nil
	case "none":
		return promql.Vector{}, nil
	}
	return nil, errors.New("no such metric")
}

func alert(text string) (string, error) {
	own := map[string]string{"__name__": "up", "instance": "db1.example.org:9100", "job": "node", "severity": "page"}
	external := map[string]string{"cluster": "eu", "replica": "a"}
	address := "https://norn.example.org/prom"
	external_url, _ := url.Parse(address)
	data := prometheus.AlertTemplateData(own, external, address, promql.Sample{F: 12.5})
	now := model.Time(1_700_000_000_123)
	expander := prometheus.NewTemplateExpander(context.Background(), prelude+text, "t", data, now, query, external_url, nil)
	return expander.Expand()
}

// Some cases see a group with a single alert of the three: the second one, which fires, or the resolved third.
func notification(group string) (*alertmanager.Template, *alertmanager.Data) {
	templates, err := alertmanager.FromGlobs(nil)
	if err != nil {
		panic(err)
	}
	templates.ExternalURL, _ = url.Parse("https://alerts.example.org/am")
	started := time.Date(2024, 2, 29, 23, 5, 7, 120_000_000, time.UTC)
	make := func(ended time.Time, own, notes model.LabelSet) *types.Alert {
		return &types.Alert{Alert: model.Alert{
			Labels: own, Annotations: notes, StartsAt: started, EndsAt: ended,
			GeneratorURL: "https://norn.example.org/graph?g0.expr=up+%3D%3D+0&g0.tab=1",
		}}
	}
	alerts := []*types.Alert{
		make(time.Time{},
			model.LabelSet{"alertname": "Down", "instance": "a:1", "severity": "critical", "team": "r&d"},
			model.LabelSet{"summary": "a is <down>", "runbook": "https://wiki.example.org/Down?x=1&y=2"}),
		make(time.Time{},
			model.LabelSet{"alertname": "Down", "instance": "b:1", "severity": "warning", "team": "r&d"},
			model.LabelSet{"summary": "b is <down>", "runbook": "https://wiki.example.org/Down?x=1&y=2"}),
		make(started.Add(90*time.Second),
			model.LabelSet{"alertname": "Down", "instance": "c:1", "severity": "critical", "team": "r&d"},
			model.LabelSet{"summary": "c was 'down'", "runbook": "https://wiki.example.org/Down?x=1&y=2"}),
	}
	switch group {
	case "firing":
		alerts = alerts[1:2]
	case "resolved":
		alerts = alerts[2:]
	}
	grouped_by := model.LabelSet{"alertname": "Down", "team": "r&d"}
	data := templates.Data("team.x", grouped_by, model.LabelSet{"channel": "ops"}, "first notification", alerts...)
	alertmanager.MarkRouteLabelsRendered(data)
	return templates, data
}

func answer(kind, text string) (string, error) {
	kind, group, _ := strings.Cut(kind, " ")
	switch kind {
	case "alerts":
		return alert(text)
	case "notifications":
		templates, data := notification(group)
		return templates.ExecuteTextString(text, data)
	case "html":
		templates, data := notification(group)
		return templates.ExecuteHTMLString(text, data)
	}
	panic("cases stand below @alerts, @notifications or @html, not below " + kind)
}

// Places are those in the template alone, without what was put before it.
func without_prelude(message string) string {
	return firstLine.ReplaceAllStringFunc(message, func(place string) string {
		var column int
		fmt.Sscanf(place, "template: t:1:%d: ", &column)
		return fmt.Sprintf("template: t:1:%d: ", column-len(prelude))
	})
}

func main() {
	for _, path := range os.Args[1:] {
		content, err := os.ReadFile(path)
		if err != nil {
			panic(err)
		}
		var filled strings.Builder
		kind := ""
		for _, line := range strings.Split(strings.TrimRight(string(content), "\n"), "\n") {
			text, is_case := strings.CutPrefix(line, "? ")
			if name, is_kind := strings.CutPrefix(line, "@"); is_kind {
				kind = name
			} else if strings.HasPrefix(line, "=") || strings.HasPrefix(line, "!") {
				continue
			}
			fmt.Fprintln(&filled, line)
			if !is_case {
				continue
			}
			result, err := answer(kind, strings.ReplaceAll(text, "⏎", "\n"))
			mark := "="
			if err != nil {
				mark, result = "!", err.Error()
				result = strings.TrimPrefix(result, "error parsing template t: ")
				result = strings.TrimPrefix(result, "error executing template t: ")
				if kind == "alerts" {
					result = without_prelude(result)
				}
			}
			shown := strings.ReplaceAll(result, "\n", "⏎")
			if trimmed := strings.TrimRight(shown, " "); trimmed != shown {
				shown = trimmed + strings.Repeat("␠", len(shown)-len(trimmed))
			}
			fmt.Fprintln(&filled, strings.TrimRight(mark+" "+shown, " "))
		}
		if err := os.WriteFile(path, []byte(filled.String()), 0o644); err != nil {
			panic(err)
		}
	}
}
