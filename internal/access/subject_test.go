package access_test

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/access"
)

// The expected names are the output of Java 17's X500Principal.getName, except for the last two,
// which are not valid UTF-8.
func TestSubjectName(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ der, name string }{
		{"3000", ""},
		{"3035310b300906035504061302444531163014060355040a0c0d4578616d706c652c20496e632e310e300c06035504030c05616c696365", `CN=alice,O=Example\, Inc.,C=DE`},
		{"304331133011060a0992268993f22c64011916036f726731173015060a0992268993f22c64011916076578616d706c6531133011060a0992268993f22c6401010c03626f62", "UID=bob,DC=example,DC=org"},
		{"3042310a300806035504080c0153310a300806035504070c014c310e300c06035504090c053120576179310c300a060355040b0c03612b62310a300806035504030c0178", `CN=x,OU=a\+b,STREET=1 Way,L=L,ST=S`},
		{"30223114300806035504030c01783008060355040b0c0179310a3008060355040a0c017a", "O=z,CN=x+OU=y"},
		{"304b3114301206092a864886f70d01090116056140622e63310a30080603550405130135310e300c060355041113053132333435310b3009060355040c0c024472310a300806035504030c0178", "CN=x,2.5.4.12=#0c024472,2.5.4.17=#13053132333435,2.5.4.5=#130135,1.2.840.113549.1.9.1=#16056140622e63"},
		{"301d311b301906035504030c1220206c65616420616e6420747261696c2020", `CN=\ \ lead and trail\ \ `},
		{"300c310a300806035504030c0120", `CN=\ `},
		{"300b3109300706035504030c00", "CN="},
		{"300e310c300a06035504030c030d780d", "CN=\\\x0dx\\\x0d"},
		{"301b3119301706035504030c10236123623d633c643e653b6622675c68", `CN=\#a\#b\=c\<d\>e\;f\"g\\h`},
		{"300e310c300a06035504030c03610062", `CN=a\00b`},
		{"300f310d300b06035504030c046101627f", "CN=a\x01b\x7f"},
		{"30243122302006035504030c19426ac3b6726e20cea96d65676120e697a5e69cac20f09f9880", "CN=Björn Ωmega 日本 😀"},
		{"300f310d300b06035504031e0400610062", `CN=\00a\00b`},
		{"300f310d300b06035504031c0400000061", "CN=#1c0400000061"},
		{"300e310c300a06035504031b0367656e", "CN=gen"},
		{"300e310c300a06035504031203313233", "CN=#1203313233"},
		{"300c310a30080603550403020105", "CN=#020105"},
		{"300e310c300a06035504031a03766973", "CN=#1a03766973"},
		{"300f310d300b06035504030c0461202062", "CN=a  b"},
		{"300e310c300a0603550403140361e962", "CN=#140361e962"},
		{"300d310b300906035504030c02fffe", "CN=#0c02fffe"},
	} {
		der, err := hex.DecodeString(tt.der)
		require.NoError(t, err)
		name, err := access.SubjectName(der)
		require.NoError(t, err)
		require.Equal(t, tt.name, name, tt.der)
		for cut := range der {
			_, err := access.SubjectName(der[:cut])
			require.Error(t, err, "%s, cut at %d", tt.der, cut)
		}
	}
}

func TestNames(t *testing.T) {
	t.Parallel()
	const alice, bob = "CN=Alice,OU=Users,O=x", "CN=bob.example.org,O=x"
	for _, tt := range []struct{ rules, alice, bob string }{
		{"", alice, bob},
		{"DEFAULT", alice, bob},
		{"RULE:^CN=(.*?),OU=Users.*$/$1/L,DEFAULT", "alice", bob},
		{"RULE:^CN=(.*?),OU=Users.*$/$1/L , RULE:^CN=([^.,]+).*$/$1@nodes/U", "alice", "BOB@NODES"},
		{"RULE:CN=(.*?),.*/$1x$/", "Alicex$", "bob.example.orgx$"},
		{`RULE:^CN=(\w+),.*$/\$1\/$11/`, "$1/Alice1", ""},
		{"RULE:CN=Alice/all/", "", ""},
		{"RULE:.*,O=(y?)x/$1/,DEFAULT", "", ""},
	} {
		names, err := access.ParseNames(tt.rules)
		require.NoError(t, err, tt.rules)
		for subject, want := range map[string]string{alice: tt.alice, bob: tt.bob} {
			user, err := names.User(subject)
			require.Equal(t, want, user, tt.rules)
			require.Equal(t, want == "", err != nil, "%s: %v", tt.rules, err)
		}
	}
	for _, rules := range []string{"default", "RULE:a/b", "RULE:a", "RULE:", "RULE:a/b/X", "RULE:a/b/LU", "RULE:a/b/ DEFAULT", "DEFAULT DEFAULT", "RULE:(?=a)a/b/", "RULE:a/$1/", "RULE:(/b/", "x/y/"} {
		_, err := access.ParseNames(rules)
		require.ErrorContains(t, err, "ssl.principal.mapping.rules", rules)
	}
}
