blank_issues_enabled: true
contact_links:
  - name: Security vulnerability
    url: https://github.com/leatlog/leat/security/advisories/new
    about: Report it privately, not in an issue.
