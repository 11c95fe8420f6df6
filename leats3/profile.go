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
}

// loadProfile reads the profile that the environment selects. The default profile need not exist.
func loadProfile() (profile, error) {
	return profile{
		name:            cmp.Or(os.Getenv("AWS_PROFILE"), os.Getenv("AWS_DEFAULT_PROFILE"), config.DefaultSharedConfigProfile),
		configFile:      cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename()),
		credentialsFile: cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename()),
	}.reload()
}

func (p profile) reload() (_ profile, err error) {
	if err := cmp.Or(checkSharedFile(p.configFile), checkSharedFile(p.credentialsFile)); err != nil {
		return p, err
	}
	p.SharedConfig, err = config.LoadSharedConfigProfile(context.Background(), p.name, func(o *config.LoadSharedConfigOptions) {
		o.ConfigFiles, o.CredentialsFiles = []string{p.configFile}, []string{p.credentialsFile}
	})
	if _, absent := err.(config.SharedConfigProfileNotExistError); !absent { // not errors.As: a role wraps that of its source profile
		return p, err
	}
	if p.name == config.DefaultSharedConfigProfile {
		return p, nil
	}
	// Like other credentials, the profile may arrive later.
	return p, denied{fmt.Errorf("AWS_PROFILE names the profile %q, which is in neither %s nor %s", p.name, p.configFile, p.credentialsFile)}
}

// checkSharedFile returns an error for a file that the AWS SDK would skip or misread in silence, or read without end.
func checkSharedFile(path string) error {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, fs.ErrPermission) {
		return nil // a service often cannot enter its home directory
	}
	text, err := textfile.Read(path, textfile.ConfigBytesMax)
	if err != nil {
		return err
	}
	raw, err := os.ReadFile(path)
	if err == nil && !bytes.Equal(raw, text) {
		return fmt.Errorf("%s has a byte-order mark, which the AWS SDK does not accept: save it as UTF-8 without one", path)
	}
	return err
}

// endpoint returns the profile's endpoint for S3, or "".
func (p profile) endpoint() string {
	own, _, _ := p.GetServiceBaseEndpoint(context.Background(), "S3") // only looks up a map
	return cmp.Or(own, p.BaseEndpoint)
}

// reloadKeys is the source of a profile that has only keys.
func (p profile) reloadKeys(context.Context) (credentials.Value, error) {
	p, err := p.reload()
	if err != nil {
		return credentials.Value{}, err
	}
	keys := fromSDK(p.Credentials)
	return keys, checkKeys(keys, fmt.Sprintf("the profile %q", p.name))
}
