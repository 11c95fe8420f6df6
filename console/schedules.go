package console

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// schedulesData is the data of the schedules page.
type schedulesData struct {
	Schedules  []scheduleRow
	Page, Next string
	Change     scheduleRow // prefills the form
}

// scheduleRow is a schedule as the page shows it.
type scheduleRow struct {
	queueapi.ScheduleInfo
	Ticks, LastTick, NextTick string
	Preview                   preview
	// Editable is false if the form cannot hold the record. The texts are for the form.
	Editable                              bool
	EveryText, KeyText, ValueText, Missed string
	// An empty field of the form means a null key and an empty value, unless these are set.
	EmptyKey, NullValue bool
}

func newScheduleRow(s *queueapi.ScheduleInfo, key, value readablePart) scheduleRow {
	keyText, valueText := key.typed(), value.typed()
	fits := func(b []byte) bool { return utf8.Valid(b) && oneLine(string(b)) == string(b) }
	r := scheduleRow{ScheduleInfo: *s, Ticks: adminclient.FormatTiming(s.Schedule), LastTick: adminclient.FormatMillis(s.Last), NextTick: adminclient.FormatMillis(s.Next),
		Preview: value.preview(newPreview), Editable: fits(keyText) && fits(valueText) && len(s.Headers) == 0, KeyText: string(keyText), ValueText: string(valueText)}
	r.EmptyKey, r.NullValue = s.Key != nil && len(s.Key) == 0, s.Value == nil
	if s.CatchUp {
		r.Missed = "all"
	}
	if s.Every != 0 {
		r.EveryText, r.Ticks = s.Every.String(), "every "+formatInterval(s.Every)
	}
	return r
}

func (c *Console) schedules(w http.ResponseWriter, r *http.Request) error {
	if r.Method == http.MethodPost {
		return c.changeSchedule(w, r)
	}
	ctx, cancel := requestContext(r)
	defer cancel()
	client, err := c.connect()
	if err != nil {
		return err
	}
	q := r.URL.Query()
	listed, err := adminclient.Operate(ctx, client, &queueapi.Request{Op: queueapi.ListSchedules, Page: q.Get("page")})
	if err != nil {
		return unavailable(err, "The schedules are unknown.")
	}
	d := schedulesData{Page: q.Get("page"), Next: listed.Next}
	if len(listed.Schedules) > rowsMax {
		listed.Schedules, d.Next = listed.Schedules[:rowsMax], listed.Schedules[rowsMax-1].Name
	}
	reader := c.newRecordReader()
	for _, s := range listed.Schedules {
		d.Schedules = append(d.Schedules, newScheduleRow(&s, reader.key(ctx, s.Topic, s.Key), reader.value(ctx, s.Topic, s.Value)))
	}
	if i := slices.IndexFunc(d.Schedules, func(s scheduleRow) bool { return s.Name == q.Get("name") && s.Editable }); i >= 0 {
		d.Change = d.Schedules[i]
	}
	notice := map[string]string{"set": "The schedule was set.", "delete": "The schedule was deleted."}[q.Get("did")]
	return c.render(w, r, "schedules", http.StatusOK, page{Title: "Schedules", Section: "queues", Live: jobsRefreshSeconds, Data: &d, Done: notice})
}

func (c *Console) changeSchedule(w http.ResponseWriter, r *http.Request) (err error) {
	f := r.PostForm
	text := func(field string) string { return strings.TrimSpace(f.Get(field)) }
	req, what := queueapi.Request{Op: queueapi.DeleteSchedule, Schedule: queueapi.Schedule{Name: f.Get("name")}}, "Deleting the schedule"
	if f.Get("action") != "delete" {
		s := &req.Schedule
		req.Op, what = queueapi.SetSchedule, "Setting the schedule"
		s.Topic, s.Cron, s.TimeZone, s.CatchUp = text("topic"), trimmed(r, "cron"), text("zone"), f.Get("missed") == "all"
		if key := f.Get("key"); key != "" || f.Has("empty-key") {
			s.Key, err = c.parseKey(r.Context(), s.Topic, key, false)
			if err != nil {
				return err
			}
		}
		if value := f.Get("value"); value != "" || !f.Has("null-value") {
			s.Value, err = c.parseValue(r.Context(), s.Topic, value)
			if err != nil {
				return err
			}
		}
		if every := text("every"); (every == "") == (s.Cron == "") {
			return invalid("every", "Enter either an interval or a cron expression.")
		} else if s.Every, err = parseDuration(cmp.Or(every, "0")); err != nil {
			return invalid("every", "%q is not an interval, such as 5m or 7d.", every)
		}
	}
	old := r.URL.Query().Get("name") // of the schedule that the form changes
	renames := req.Op == queueapi.SetSchedule && old != "" && old != req.Schedule.Name
	q, err := c.scheduleQuestion(r, &req, old, renames)
	if err != nil {
		return err
	}
	if len(q.Effects) > 0 && !q.isAgreed(r) {
		return c.ask(w, r, "queues", q)
	}
	if _, err := c.operate(r, what, &req); err != nil {
		return err
	}
	if renames { // the old schedule is deleted last, so that one of the two always exists
		what = "Schedule " + req.Schedule.Name + " was set, but deleting " + old
		if _, err := c.operate(r, what, &queueapi.Request{Op: queueapi.DeleteSchedule, Schedule: queueapi.Schedule{Name: old}}); err != nil {
			return err
		}
	}
	return redirect(w, r, "schedules", "did", f.Get("action"))
}

// scheduleQuestion names the schedules that a request deletes or replaces. It has no effects if the request only
// creates a schedule, or changes the one with the name old.
func (c *Console) scheduleQuestion(r *http.Request, req *queueapi.Request, old string, renames bool) (question, error) {
	ctx, cancel := requestContext(r)
	defer cancel()
	client, err := c.connect()
	if err != nil {
		return question{}, err
	}
	name := req.Schedule.Name
	found, err := adminclient.FindSchedules(ctx, client, name, old)
	if err != nil {
		return question{}, unavailable(err, "Nothing was changed: the schedules are unknown.")
	}
	q := question{Title: "Replace schedule " + name + "?", Button: "Replace the schedule", Back: "schedules", Object: []any{found}}
	taken, isTaken := found[name]
	switch {
	case req.Op == queueapi.DeleteSchedule:
		q.Title, q.Button = "Delete schedule "+name+"?", "Delete the schedule"
		q.Effects = []string{"It will produce no more records, and its timing, key, value and headers are lost. A program that declares the schedule sets it again when it starts."}
	case isTaken && name != old:
		q.Effects = []string{adminclient.ScheduleReplaced(taken)}
	}
	if renames {
		q.Title, q.Button, q.Harmless = "Rename schedule "+old+" to "+name+"?", "Rename the schedule", !isTaken
		q.Effects = append(q.Effects, "Schedule "+old+" will be deleted. If a program declares it, the program sets it again when it starts, and both then run.")
	}
	return q, nil
}
