package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
)

// formatMechanisms abbreviates a list of mechanisms: SCRAM-SHA-256, -512.
func formatMechanisms(list []string) string {
	const same = "SCRAM-SHA"
	s := strings.Join(list, ", ")
	return strings.ReplaceAll(s, ", "+same, ", ")
}

// usersData is the data of the users page.
type usersData struct {
	Search string
	Users  []accessadmin.User
	Paging paging
	Set    string // the user whose password the form changes
	Err    string // why the users cannot be listed
}

// accessHandler serves one of the users, ACLs and quotas pages.
type accessHandler func(ctx context.Context, client *kgo.Client, w http.ResponseWriter, r *http.Request) error

// accessPage returns a handler that calls change for POST requests and show for all others.
func (c *Console) accessPage(show, change accessHandler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		ctx, cancel := requestContext(r)
		defer cancel()
		serve := change
		if r.Method != http.MethodPost {
			serve = show
			if _, err := c.loadSnapshot(ctx); err != nil {
				return err
			}
		}
		client, err := c.connect()
		if err != nil {
			return err
		}
		return serve(ctx, client, w, r)
	}
}

func (c *Console) users(ctx context.Context, client *kgo.Client, w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	d := usersData{Search: strings.TrimSpace(q.Get("search")), Set: q.Get("set")}
	all, err := accessadmin.Users(ctx, client)
	d.Err, err = c.listError(err, access.OnCluster(kmsg.ACLOperationDescribe))
	if err != nil {
		return err
	}
	for _, u := range all {
		if strings.Contains(strings.ToLower(u.Name), strings.ToLower(d.Search)) {
			d.Users = append(d.Users, u)
		}
	}
	d.Users, d.Paging = paginate(r, d.Users)
	notice := ""
	if name := q.Get("name"); name != "" {
		notice = map[string]string{"set": "%s can log in with the new password.", "deleted": "%s was deleted. The user's ACLs were kept."}[q.Get("did")]
		if notice != "" {
			notice = fmt.Sprintf(notice, name)
		}
	}
	return c.render(w, r, "users", http.StatusOK, page{Title: "Users", Section: "users", Data: &d, Done: notice})
}

func (c *Console) changeUser(ctx context.Context, client *kgo.Client, w http.ResponseWriter, r *http.Request) error {
	f := r.PostForm
	name, err := typedUser(ctx, client, f.Get("name"))
	if err != nil {
		return c.explainDenied(err, access.OnCluster(kmsg.ACLOperationDescribe))
	}
	if name == "" {
		return invalid("name", "Enter a user name.")
	}
	switch f.Get("action") {
	case "set":
		password := f.Get("password")
		switch {
		case password == "":
			return invalid("password", "The password of %s is empty.", name)
		case password != f.Get("again"):
			return invalid("again", "The passwords do not match. Nothing was changed.")
		}
		if err := accessadmin.ValidatePassword(password); err != nil {
			return invalid("password", "Nothing was changed: %v.", err)
		}
		err := accessadmin.SetPassword(ctx, client, name, password)
		if err = c.explainDenied(err, access.OnCluster(kmsg.ACLOperationAlter)); err != nil {
			return blame(changeError("Setting the password of "+name, err, ""), "name", kerr.UnacceptableCredential)
		}
		if name == c.user { // the broker keeps the connection that has set the password
			c.expire()
		}
		return redirect(w, r, "users", "did", "set", "name", name)
	case "delete":
		if isConfirmed(r) {
			err = accessadmin.DeleteUser(ctx, client, name)
		} else if _, err = accessadmin.Users(ctx, client, name); err == nil {
			return c.askDeleteUser(w, r, name)
		}
		if errors.Is(err, kerr.ResourceNotFound) {
			return &pageError{status: http.StatusNotFound, field: "name", text: fmt.Sprintf("User %q does not exist.", name), todo: "See the Users page."}
		}
		if err = c.explainDenied(err, access.OnCluster(kmsg.ACLOperationAlter)); err != nil {
			return changeError("Deleting "+name, err, "")
		}
		return redirect(w, r, "users", "did", "deleted", "name", name)
	}
	return badRequest("Unknown action.")
}

// askDeleteUser always warns about superusers, because the brokers do not reveal who they are.
func (c *Console) askDeleteUser(w http.ResponseWriter, r *http.Request, name string) error {
	effects := []string{"The user's clients will be disconnected, and can no longer log in. The user's ACLs are kept.",
		"If " + name + " is the only superuser, you may be unable to manage users and ACLs until a broker restarts with --admin."}
	if name == c.user {
		effects = append(effects, "You are logged in as "+name+", so your session will end.")
	}
	return c.ask(w, r, "users", question{Title: "Delete user " + name + "?", Effects: effects, Button: "Delete the user", Back: "users"})
}

// typedUser returns the user that a typed name stands for. The list shows control characters escaped, and spaces
// around a name count only if a user has them.
func typedUser(ctx context.Context, client *kgo.Client, typed string) (string, error) {
	trimmed := strings.TrimSpace(typed)
	if trimmed == typed && !strings.Contains(typed, `\`) {
		return typed, nil
	}
	all, err := accessadmin.Users(ctx, client)
	name := trimmed
	for _, u := range all {
		if u.Name == typed {
			return typed, nil
		}
		if shown := oneLine(u.Name); shown == typed || shown == trimmed {
			name = u.Name
		}
	}
	return name, err
}
