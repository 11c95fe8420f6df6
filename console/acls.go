package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
)

// The operations and resource types that the forms offer. Stored ACLs may use others that Kafka
// defines.
var (
	ruleOperations = []string{"read", "write", "create", "delete", "alter", "describe", "describe-configs", "alter-configs", "idempotent-write", "cluster-action"}
	ruleKinds      = []string{"topic", "group", "cluster", "transactional-id"}
)

// ruleLine is an ACL in the list.
type ruleLine struct {
	User, Operation, Resource, Host string
	Deny                            bool
	Key                             string // identifies the ACL in forms
}

func newRuleLine(r *access.Rule) ruleLine {
	l := ruleLine{User: r.User, Operation: access.OperationText(r.Operation), Resource: r.Resource.String(), Host: r.Host, Deny: r.Deny}
	key, err := json.Marshal([]any{l.User, l.Operation, l.Resource, l.Host, l.Deny, r.NotUser})
	if err == nil { // these values always encode
		l.Key = recordjson.Escape(string(key), "")
	}
	return l
}

// Kind returns the resource type.
func (l ruleLine) Kind() string { kind, _, _ := strings.Cut(l.Resource, ":"); return kind }

// Name returns the resource name, with a trailing * for a prefix.
func (l ruleLine) Name() string { _, name, _ := strings.Cut(l.Resource, ":"); return name }

// parseRuleKey parses the Key of a ruleLine.
func parseRuleKey(key string) (access.Rule, error) {
	var r access.Rule
	var operation, resource string
	err := json.Unmarshal([]byte(key), &[]any{&r.User, &operation, &resource, &r.Host, &r.Deny, &r.NotUser})
	if err == nil {
		r.Resource, err = access.ParseResource(resource)
	}
	if err == nil {
		r.Operation, err = access.ParseOperation(operation)
	}
	if err != nil || r.ValidateStorable() != nil {
		return access.Rule{}, badRequest("No valid ACL was specified.")
	}
	return r, nil
}

// rule parses and validates the ACL in a form.
func (l ruleLine) rule() (r access.Rule, err error) {
	r = access.Rule{User: strings.TrimPrefix(strings.TrimSpace(l.User), access.Principal("")), Host: strings.TrimSpace(l.Host), Deny: l.Deny}
	r.Host = cmp.Or(r.Host, access.AnyHost)
	r.Resource, err = access.ParseResource(l.Resource)
	if err != nil {
		return r, invalid("name", "Invalid ACL: %v.", err)
	}
	r.Operation, err = access.ParseOperation(l.Operation)
	if err != nil {
		return r, invalid("operation", "Invalid ACL: %v.", err)
	}
	anywhere := r
	anywhere.Host = access.AnyHost
	if err := anywhere.Validate(); err != nil {
		return r, invalid("user", "Invalid ACL: %v.", err)
	}
	if err := r.Validate(); err != nil {
		return r, invalid("from", "Invalid ACL: %v.", err)
	}
	return r, nil
}

// resourceText joins a form's resource type and name.
func resourceText(kind, name string) string {
	if kind == "cluster" {
		return kind
	}
	return kind + ":" + strings.TrimSpace(name)
}

// verdict is the authorization decision for one user, with its reason.
type verdict struct {
	User    string
	Allowed bool
	Why     string
}

// accessCheck is an authorization query, for one user or for all, with its results.
type accessCheck struct {
	User, Operation, Kind, Name, Host string
	Verdicts                          []verdict
	More                              int // users that are not shown
}

// aclsData is the data of the ACLs page.
type aclsData struct {
	Search            string
	Rules             []ruleLine
	Paging            paging
	Question          accessCheck
	Change            ruleLine // prefills the form
	Operations, Kinds []string
	Err               string // why the ACLs cannot be listed
	Warning           string // set if ACLs are not enforced
}

func (c *Console) acls(ctx context.Context, client *kgo.Client, w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	d := aclsData{Search: strings.TrimSpace(q.Get("search")), Operations: ruleOperations, Kinds: ruleKinds}
	rules, err := storedRules(ctx, client)
	d.Err, err = c.listError(err, access.OnCluster(kmsg.ACLOperationDescribe))
	if err != nil {
		return err
	}
	if d.Err == "" {
		d.Warning = accessadmin.EnforcementWarning(ctx, client)
	}
	byUser := slices.Clone(rules)
	slices.SortStableFunc(byUser, func(a, b access.Rule) int { return strings.Compare(a.User, b.User) })
	for i := range byUser {
		if l := newRuleLine(&byUser[i]); strings.Contains(strings.ToLower(l.User+" "+l.Operation+" "+l.Resource), strings.ToLower(d.Search)) {
			d.Rules = append(d.Rules, l)
		}
	}
	d.Rules, d.Paging = paginate(r, d.Rules)
	if key := q.Get("change"); key != "" {
		rule, err := parseRuleKey(key)
		if err != nil {
			return err
		}
		d.Change = newRuleLine(&rule)
	}
	var failed *form
	d.Question, err = checkAccess(q, rules)
	if err != nil {
		failed = &form{name: "check", err: asPageError(err)}
	}
	notice := map[string]string{"added": "The ACL was added.", "changed": "The ACL was changed.", "deleted": "The ACL was deleted."}[q.Get("did")]
	if q.Get("did") == "added" && d.Warning != "" {
		notice = "The ACL was stored."
	}
	return c.render(w, r, "rights", http.StatusOK, page{Title: "ACLs", Section: "rights", Data: &d, Done: notice, failed: failed})
}

// storedRules returns all ACLs. Kafka returns SECURITY_DISABLED if it has no authorizer. Older leat
// versions also return it while no ACL is stored, but they do respond to a query for a single
// resource.
func storedRules(ctx context.Context, client *kgo.Client) ([]access.Rule, error) {
	rules, err := accessadmin.Rules(ctx, client, accessadmin.AnyRule())
	if errors.Is(err, kerr.SecurityDisabled) {
		if _, one := accessadmin.Rules(ctx, client, accessadmin.RulesFor(kmsg.ACLResourceTypeTopic, "any")); one == nil {
			return nil, nil
		}
	}
	return rules, err
}

// checkAccess evaluates the authorization query in q against rules.
func checkAccess(q url.Values, rules []access.Rule) (a accessCheck, err error) {
	a = accessCheck{User: strings.TrimSpace(q.Get("user")), Operation: q.Get("do"), Kind: q.Get("kind"), Name: strings.TrimSpace(q.Get("name")), Host: strings.TrimSpace(q.Get("from"))}
	if a.Operation == "" {
		return a, nil
	}
	op, err := access.ParseOperation(a.Operation)
	if err != nil {
		return a, invalid("do", "%v.", err)
	}
	on, err := access.ParseResource(resourceText(a.Kind, a.Name))
	if err == nil && (on.Name == access.AnyName || on.Pattern != kmsg.ACLResourcePatternTypeLiteral) {
		err = errors.New("specify one " + a.Kind + ", without *")
	}
	if err != nil {
		return a, invalid("name", "%v.", err)
	}
	set := access.NewRules(rules)
	users := []string{a.User}
	if a.User == "" { // check every user that has an ACL
		users = nil
		for i := range rules {
			users = append(users, rules[i].User)
		}
		slices.Sort(users)
		users = slices.Compact(users)
	}
	for _, user := range users {
		decided := set.Decide(user, a.Host, access.Action{Operation: op, Type: on.Type, Name: on.Name})
		if a.User == "" && decided.Rule == nil {
			continue // no ACL of this user matches
		}
		if len(a.Verdicts) == linesMax {
			a.More++
			continue
		}
		a.Verdicts = append(a.Verdicts, verdict{user, decided.Allowed, accessadmin.Explain(decided)})
	}
	return a, nil
}

func (c *Console) changeACLs(ctx context.Context, client *kgo.Client, w http.ResponseWriter, r *http.Request) error {
	f := r.PostForm
	alter := access.OnCluster(kmsg.ACLOperationAlter)
	var old *access.Rule
	if key := f.Get("rule"); key != "" {
		one, err := parseRuleKey(key)
		if err != nil {
			return err
		}
		old = &one
	}
	did := "deleted"
	if f.Get("action") != "delete" {
		rule, err := ruleLine{User: f.Get("user"), Operation: f.Get("operation"), Resource: resourceText(f.Get("kind"), f.Get("name")), Host: f.Get("from"), Deny: f.Get("deny") != ""}.rule()
		if err != nil {
			return err
		}
		if old != nil { // untouched fields keep their spaces, and a principal that is not a user
			was := newRuleLine(old)
			if f.Get("user") == was.User {
				rule.User, rule.NotUser = old.User, old.NotUser
			}
			if f.Get("kind") == was.Kind() && f.Get("name") == was.Name() {
				rule.Resource = old.Resource
			}
		}
		if !isConfirmed(r) {
			return c.askACL(w, r, old, &rule)
		}
		errs, err := accessadmin.AddRules(ctx, client, rule)
		if err = c.explainDenied(errors.Join(append(errs, err)...), alter); err != nil {
			return changeError("Adding the ACL", err, "")
		}
		did = "added"
		if old != nil && *old == rule {
			old = nil
		}
		if old != nil { // the old ACL is deleted last, so that one of the two always exists
			did = "changed"
		}
	} else if old == nil {
		return badRequest("No valid ACL was specified.")
	} else if !isConfirmed(r) {
		return c.askACL(w, r, old, nil)
	}
	if old != nil {
		_, err := accessadmin.DeleteRules(ctx, client, accessadmin.OneRule(old))
		if err = c.explainDenied(err, alter); err != nil {
			return changeError("Deleting the ACL", err, "")
		}
	}
	return redirect(w, r, "rights", "did", did, "search", f.Get("search"))
}

// askACL names who gains or loses access if one ACL is deleted and another is added. Either may be nil.
func (c *Console) askACL(w http.ResponseWriter, r *http.Request, deleted, added *access.Rule) error {
	q := question{Title: "Change this ACL?", Button: "Change the ACL", Back: link("rights", "search", r.PostForm.Get("search"))}
	say := func(rule *access.Rule, verb, ifAllow, ifDeny string) {
		effect := ifAllow
		if rule.Deny {
			effect = ifDeny
		}
		q.Effects = append(q.Effects, verb+" “"+accessadmin.FormatRule(rule)+"” "+effect)
	}
	if deleted == nil {
		q.Title, q.Button = "Add this ACL?", "Add the ACL"
	} else {
		say(deleted, "Deleting", "rejects the clients that depend on it. If it is the resource's last ACL, brokers that allow access without an ACL open the resource to everybody.",
			"widens access: what it denies is allowed wherever another ACL allows it, or the brokers allow access without an ACL.")
	}
	if added == nil {
		q.Title, q.Button = "Delete this ACL?", "Delete the ACL"
	} else {
		say(added, "Adding", "grants that access at once, unless another ACL denies it.", "rejects those requests at once, even if another ACL allows them. Only superusers are exempt.")
	}
	return c.ask(w, r, "rights", q)
}
