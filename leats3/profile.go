package leats3

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/leatlog/leat/internal/base/textfile"
)

// profile is a section of AWS's shared config and credentials files.
type profile struct {
	config.SharedConfig
	name                        string
	configFile, credentialsFile string
	// err is why the profile is unusable. It matters only to a Bucket that needs something from the profile.
	err error
}

// loadProfile reads the profile that the environment selects. The default profile need not exist.
func loadProfile() profile {
	p := profile{
		name:            cmp.Or(os.Getenv("AWS_PROFILE"), os.Getenv("AWS_DEFAULT_PROFILE"), config.DefaultSharedConfigProfile),
		configFile:      cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename()),
		credentialsFile: cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename()),
	}
	p.SharedConfig, p.err = p.read()
	return p
}

func (p profile) read() (config.SharedConfig, error) {
	if err := cmp.Or(checkSharedFile(p.configFile), checkSharedFile(p.credentialsFile)); err != nil {
		return config.SharedConfig{}, err
	}
	shared, err := config.LoadSharedConfigProfile(context.Background(), p.name, func(o *config.LoadSharedConfigOptions) {
		o.ConfigFiles, o.CredentialsFiles = []string{p.configFile}, []string{p.credentialsFile}
	})
	_, absent := err.(config.SharedConfigProfileNotExistError) // not errors.As: a role wraps that of its source profile
	switch {
	case err == nil, absent && p.name == config.DefaultSharedConfigProfile:
		return shared, nil
	case absent: // like other credentials, the profile may arrive later
		return shared, denied{fmt.Errorf("AWS_PROFILE names the profile %q, which is in neither %s nor %s", p.name, p.configFile, p.credentialsFile)}
	}
	return shared, fmt.Errorf("the profile %q in %s or %s is invalid: %w", p.name, p.configFile, p.credentialsFile, err)
}

// readSharedFile returns the text of a file, or nil if the AWS SDK does not find it.
func readSharedFile(path string) ([]byte, error) {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, fs.ErrPermission) {
		return nil, nil // a service often cannot enter its home directory
	}
	return textfile.Read(path, textfile.ConfigBytesMax)
}

// checkSharedFile returns an error for a file that the AWS SDK would skip or misread in silence, or read without end.
func checkSharedFile(path string) error {
	text, err := readSharedFile(path)
	if err != nil || text == nil {
		return err
	}
	raw, err := os.ReadFile(path)
	if err == nil && !bytes.Equal(raw, text) {
		return fmt.Errorf("%s has a byte-order mark, which the AWS SDK does not accept: save it as UTF-8 without one", path)
	}
	return err
}

// setting returns explicit, or else own, which is the profile's value for key. The SDK returns no values for an invalid profile.
// That is an error if the files have the key, because a default could replace a private endpoint or CA.
func (p profile) setting(explicit, key, own string) (string, error) {
	if explicit != "" || p.err == nil {
		return cmp.Or(explicit, own), nil
	}
	for _, path := range []string{p.configFile, p.credentialsFile} {
		text, err := readSharedFile(path)
		if err == nil && bytes.Contains(bytes.ToLower(text), []byte(key)) {
			return "", fmt.Errorf("reading %s from the profile: %w", key, p.err)
		}
	}
	return "", nil
}

// endpoint returns the configured endpoint of a service, or "". explicit overrides the environment and the profile.
func (p profile) endpoint(service, explicit string) (string, error) {
	explicit = cmp.Or(explicit, os.Getenv("AWS_ENDPOINT_URL_"+service), os.Getenv("AWS_ENDPOINT_URL"))
	// Nothing shows that a missing or unreadable profile means Amazon.
	_, configErr := readSharedFile(p.configFile)
	unknown := configErr != nil || errors.Is(p.err, fs.ErrPermission)
	if explicit == "" && unknown {
		return "", p.err
	}
	own, _, _ := p.GetServiceBaseEndpoint(context.Background(), service) // only looks up a map
	return p.setting(explicit, "endpoint_url", cmp.Or(own, p.BaseEndpoint))
}

// reloadKeys is the source of a profile that has only keys.
func (p profile) reloadKeys(context.Context) (credentials.Value, error) {
	shared, err := p.read()
	if err != nil {
		return credentials.Value{}, err
	}
	keys := fromSDK(shared.Credentials)
	return keys, checkKeys(keys, fmt.Sprintf("the profile %q", p.name))
}
