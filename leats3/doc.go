// Package leats3 connects leat to Amazon S3, or to a compatible store. A [Bucket] implements leat.Bucket.
//
// The store must support conditional writes (If-None-Match: *), and list objects in order and with strong
// consistency. An object is uploaded in one request, which Amazon S3 limits to 5 GiB. The credentials need
// s3:GetObject, s3:PutObject and s3:DeleteObject on the objects, and s3:ListBucket on the bucket.
//
// A successful status alone confirms nothing. An error in the body, a proxy's page, an incomplete listing and a wrong range
// fail the request. An upload whose response has no ETag is read back.
//
// # Location
//
// A URL has the form s3://name/prefix, with an optional prefix and these optional parameters:
//
//	endpoint           the store's http:// or https:// URL. Otherwise AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL,
//	                   the profile's endpoint_url, or Amazon S3
//	region             otherwise AWS_REGION, AWS_DEFAULT_REGION, the profile's region, or us-east-1. The region
//	                   in an Amazon endpoint's name overrides those, and must equal this parameter if both are given
//	path-style         true puts the bucket's name in the path, and false in the host name. The default is false
//	                   for Amazon, Google and Alibaba, and true for other endpoints
//	instance-metadata  true has the effect of [WithInstanceMetadata]
//	sse                the server-side encryption of uploads: AES256, aws:kms or aws:kms:dsse. Otherwise the
//	                   bucket's default applies
//	sse-kms-key-id     the id, alias or ARN of the KMS key. It implies sse=aws:kms
//
// If the store accepts an upload without confirming the requested encryption, that upload and all later ones of the
// Bucket fail with [errors.ErrUnsupported]. The first object remains in the store.
//
// AWS_CA_BUNDLE, or the profile's ca_bundle, names a PEM file that replaces the system's certificate authorities.
// HTTPS_PROXY, HTTP_PROXY and NO_PROXY apply, except to the container and instance metadata services.
//
// # Credentials
//
// Requests are never anonymous. [Open] chooses the first of these sources that is configured:
//
//  1. [WithCredentials] or [WithCredentialsFunc].
//  2. AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN.
//  3. Web identity: AWS_WEB_IDENTITY_TOKEN_FILE, AWS_ROLE_ARN and AWS_ROLE_SESSION_NAME.
//  4. The profile AWS_PROFILE, or "default", in AWS_SHARED_CREDENTIALS_FILE and AWS_CONFIG_FILE, or
//     ~/.aws/credentials and ~/.aws/config, as the AWS SDK reads it: keys, role_arn, credential_process or single
//     sign-on. Keys are reloaded every five minutes, and those of a role at each renewal.
//  5. Container credentials: AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or AWS_CONTAINER_CREDENTIALS_FULL_URI, with
//     AWS_CONTAINER_AUTHORIZATION_TOKEN or AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE.
//  6. The EC2 instance metadata service, only on request. AWS_EC2_METADATA_SERVICE_ENDPOINT and
//     AWS_EC2_METADATA_DISABLED apply.
//
// A web identity or a role uses the STS at AWS_ENDPOINT_URL_STS, AWS_ENDPOINT_URL or the profile's endpoint_url. Only a bucket
// at Amazon S3 defaults to the region's STS.
//
// Temporary credentials are renewed before they expire. Errors never contain credentials.
package leats3
