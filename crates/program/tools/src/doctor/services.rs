//! The checks of other servers: the bucket, and remote clusters.

use api::OtherCluster;
use block::{MissingCapability, ObjectStoreConfig};
use discovery::Config;
use model::TimestampMs;
use object_store::ObjectStore as _;
use server::settings;

use super::Finding;
use crate::cli::DoctorFlags;

/// Words in the errors of a store, in lower case, with their remedies. The first match counts.
type Remedies = &'static [(&'static [&'static str], &'static str)];

const S3_REMEDIES: Remedies = &[
    (&["nosuchbucket"], "create the bucket, or correct its name"),
    (
        &["invalidaccesskeyid", "signaturedoesnotmatch", "expiredtoken"],
        "correct the access key and the secret key",
    ),
    (&["authorizationheadermalformed", "redirect"], "set region and endpoint to those of the bucket"),
    (
        &["kms:", "kms.", "kms "],
        "allow kms:GenerateDataKey and kms:Decrypt on the key, or correct sse_config",
    ),
    (
        &["x-amz-checksum", "content-md5"],
        "set send_checksum: true for Object Lock, or false if the store refuses checksums",
    ),
    (&["certificate"], "name the store's CA in http_config.tls_config.ca_file"),
    (&["api/token", "credential"], "give this process an IAM role, or an access key"),
    (
        &["accessdenied", "forbidden"],
        "allow s3:ListBucket, s3:GetObject, s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload, and set sse_config if the bucket's policy demands encryption",
    ),
];
const GCS_REMEDIES: Remedies = &[
    (&["uniform bucket"], "turn on uniform bucket-level access for the bucket"),
    (&["nosuchbucket"], "create the bucket, or correct its name"),
    (&["ignores conditional writes"], "remove the proxy before the store, or correct endpoint"),
    (&["certificate"], "name the store's CA in http_config.tls_config.ca_file"),
    (
        &["computemetadata", "oauth2", "unauthorized"],
        "give this process a workload identity, or a valid key in service_account",
    ),
    (&["forbidden"], "grant the role Storage Object User on the bucket"),
];
const AZURE_REMEDIES: Remedies = &[
    (&["containernotfound"], "create the container, or correct its name"),
    (&["ignores conditional writes"], "remove the proxy before the store, or correct the endpoint"),
    (&["certificate"], "name the store's CA in http_config.tls_config.ca_file"),
    (
        &["oauth2", "token request", "unauthorized"],
        "give this process a workload identity, a managed identity or a key",
    ),
    (&["authenticationfailed"], "correct the account's name and its key or signature"),
    (
        &["forbidden"],
        "assign the role Storage Blob Data Contributor or correct the key, and allow this network in the account's firewall",
    ),
];

/// Tries each kind of request that a cluster needs, on one object below `probe/`.
pub(super) async fn bucket(flags: &DoctorFlags, config: &Config) -> Result<Vec<Finding>, Finding> {
    let remedy = "correct the object store's settings";
    let objects = settings::objstore(flags.objstore_file.as_deref(), &config.norn);
    let Some(objects) = objects.map_err(|failure| Finding::failure(failure, remedy))? else {
        return Ok(Vec::new());
    };
    let bucket = block::open_bucket(&objects).map_err(|error| Finding::failure(error, remedy))?;
    let (remedies, deletion_remedy) = match &objects {
        ObjectStoreConfig::S3(_) | ObjectStoreConfig::Local { .. } => (S3_REMEDIES, "allow s3:DeleteObject"),
        ObjectStoreConfig::Gcs(_) => (GCS_REMEDIES, "allow storage.objects.delete"),
        ObjectStoreConfig::Azure(_) => (AZURE_REMEDIES, "assign the role Storage Blob Data Contributor"),
    };
    let refusal = |error: object_store::Error| explain_refusal(&error, remedies);
    if config.norn.storage.is_bucket_read_only {
        bucket.list_with_delimiter(None).await.map_err(refusal)?;
        return Ok(vec![Finding::Passed(format!("{objects} can be listed; it is used read-only"))]);
    }
    let owner = format!("doctor-{}", TimestampMs::now().0);
    let missing = bucket.probe(&owner).await.map_err(refusal)?;
    bucket.probe_list_and_multipart(&owner).await.map_err(refusal)?;
    if missing.is_empty() {
        return Ok(vec![Finding::Passed(format!(
            "{objects} allows list, read, write, conditional write, multipart upload and delete"
        ))]);
    }
    let finding = |missing| match missing {
        MissingCapability::ConditionalPut => {
            Finding::warning(missing, "upgrade the store, or give each cluster its own prefix")
        }
        MissingCapability::Integrity => Finding::failure(missing, "check the store, and any proxy before it"),
        MissingCapability::Delete => Finding::failure(missing, deletion_remedy),
    };
    Ok(missing.into_iter().map(finding).collect())
}

fn explain_refusal(error: &object_store::Error, remedies: Remedies) -> Finding {
    let cause = service::chain(error);
    let lowercase = cause.to_lowercase();
    let known = remedies.iter().find(|(words, _)| words.iter().any(|word| lowercase.contains(word)));
    Finding::failure(
        cause,
        known.map_or(
            "check endpoint, for S3 also insecure, and the network between here and the store",
            |(_, remedy)| remedy,
        ),
    )
}

pub(super) async fn clusters(config: &Config) -> Vec<Finding> {
    let finding = |OtherCluster { name, error, clusters, .. }| {
        if !error.is_empty() {
            Finding::failure(
                format!("{name}: {error}"),
                "check its addresses and tls here, and norn.global.listen_address and the ingesters there",
            )
        } else if clusters.iter().any(|cluster| cluster.labels.is_empty()) {
            Finding::warning(
                format!("{name} has no external labels to tell its series from others"),
                "set global.external_labels there",
            )
        } else {
            Finding::Passed(format!("{name} answers"))
        }
    };
    match querier::probe_clusters(&config.norn.global).await {
        Ok(clusters) => clusters.into_iter().map(finding).collect(),
        Err(error) => vec![Finding::failure(error, "correct the entry, or mount its files")],
    }
}
