//! The checks of what would leave pods Pending, or replicas in one zone: storage classes and zones.

use std::path::Path;

use cluster::settings::REPLICAS;
use config::discovery::KubernetesServer;
use config::{NornConfig, ValueSources};
use discovery::kubernetes::{ClusterInventory, InventoryError};

use super::{Finding, scaling};
use crate::cli::DoctorFlags;

const EBS_DRIVER: &str = "ebs.csi.aws.com";
/// Both need that driver, which EKS does not install by itself. Other provisioners need not register a driver.
const EBS_PROVISIONERS: [&str; 2] = [EBS_DRIVER, "kubernetes.io/aws-ebs"];

pub(super) async fn connect(flags: &DoctorFlags) -> Result<ClusterInventory, InventoryError> {
    let own = || {
        KubernetesServer::own(ValueSources {
            base_dir: Path::new("."),
            variable: &|name| std::env::var(name).ok(),
        })
    };
    ClusterInventory::connect(&flags.kubeconfig.clone().map_or_else(own, KubernetesServer::Kubeconfig)).await
}

/// Reports a check that could not be made. An installation may be sound without the right to look.
pub(super) fn unknown(error: InventoryError) -> Vec<Finding> {
    vec![match error {
        InventoryError::Forbidden(cause) => Finding::warning(
            format!("not checked: {cause}"),
            "allow listing nodes, storageclasses and csidrivers",
        ),
        InventoryError::Unavailable(cause) => Finding::failure(
            cause,
            "run in a pod that reaches the API server, or give --kubernetes.kubeconfig",
        ),
    }]
}

pub(super) async fn storage_classes(flags: &DoctorFlags) -> Result<Vec<Finding>, InventoryError> {
    if flags.storage_classes.is_empty() {
        return Ok(Vec::new());
    }
    let inventory = connect(flags).await?;
    let classes = inventory.storage_classes().await?;
    let names: Vec<&str> = classes.iter().map(|class| class.name.as_str()).collect();
    let mut findings = Vec::new();
    for wanted in &flags.storage_classes {
        let found =
            classes.iter().find(|class| class.name == *wanted || (wanted.is_empty() && class.is_default));
        let Some(class) = found else {
            let what = if wanted.is_empty() { "default class".to_owned() } else { format!("class {wanted}") };
            let cause = format!("there is no {what} among {names:?}, so pods would stay Pending");
            findings.push(Finding::failure(cause, "create it, or name one that exists"));
            continue;
        };
        let name = &class.name;
        let is_ebs = EBS_PROVISIONERS.contains(&class.provisioner.as_str());
        match if is_ebs { inventory.has_driver(EBS_DRIVER).await } else { Ok(true) } {
            Ok(true) => findings.push(Finding::Passed(format!("{name} exists"))),
            Ok(false) => {
                let remedy = "install the add-on aws-ebs-csi-driver, or in Auto Mode use a class of ebs.csi.eks.amazonaws.com";
                findings.push(Finding::failure(format!("{name} needs the driver {EBS_DRIVER}"), remedy));
            }
            Err(error) => findings.extend(unknown(error)),
        }
        if !class.waits_for_pod {
            let cause = format!("{name} may put all volumes into one zone");
            findings
                .push(Finding::warning(cause, "use a class with volumeBindingMode: WaitForFirstConsumer"));
        }
        if !class.is_expandable {
            findings.push(Finding::warning(
                format!("volumes of {name} cannot grow"),
                "set allowVolumeExpansion: true",
            ));
        }
    }
    Ok(findings)
}

/// `ingesters` is the number that is about to be installed, if that is known.
pub(super) async fn zones(
    flags: &DoctorFlags,
    ingesters: Option<usize>,
    norn: &NornConfig,
) -> Result<Vec<Finding>, InventoryError> {
    let Some(wanted) = flags.zones else { return Ok(Vec::new()) };
    let zones = connect(flags).await?.zones(flags.node_selector.as_deref().unwrap_or_default()).await?;
    let found = format!("schedulable nodes are in the zones {:?}", Vec::from_iter(&zones));
    // Nodes without a zone are in one place.
    if zones.len().max(1) >= wanted {
        let replicas = norn.cluster.replicas.unwrap_or(REPLICAS);
        let uneven = ingesters.and_then(|count| scaling::check_planned_count(count, zones.len(), replicas));
        return Ok([Finding::Passed(found)].into_iter().chain(uneven).collect());
    }
    let remedy = "add nodes with the label topology.kubernetes.io/zone in further zones, or require fewer";
    Ok(vec![Finding::failure(format!("{found}, and {wanted} zones are required"), remedy)])
}
