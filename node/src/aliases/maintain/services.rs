//! Released names of the rpc modules.

use crate::maintain::Shared;
use crate::rpc::access::AccessService;
use crate::rpc::admin::AdminService;
use crate::rpc::auth::Gate;
use crate::rpc::catalogue::CatalogueService;
use crate::rpc::health::HealthService;
use crate::rpc::maintenance;
use crate::rpc::progress::ProgressSender;
use crate::rpc::shard::ShardService;
use farshore_core::catalogue::{Command, Refusal, Reply};
use farshore_core::id::NodeId;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire;
use std::sync::Arc;

impl AccessService {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context(), shared.refused.clone())
    }
}

impl AdminService {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        crate::rpc::admin_service(&shared)
    }
}

impl CatalogueService {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        crate::rpc::catalogue_service(&shared)
    }
}

impl HealthService {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context())
    }
}

impl ShardService {
    #[doc(hidden)]
    pub fn new(shared: &Arc<Shared>) -> Self {
        crate::rpc::shard_service(shared)
    }
}

impl Gate {
    #[doc(hidden)]
    pub fn new(shared: &Shared) -> Self {
        Self::from_parts(&shared.context(), shared.refused.clone())
    }
}

pub(crate) mod rpc {
    #[doc(hidden)]
    pub mod ask {
        pub use crate::rpc::progress::{
            ProgressSender as Told, ReplyStream as Answers, forward_stream as passed_on,
            spawn_stream as answers,
        };
    }

    #[doc(hidden)]
    pub mod upkeep {
        use super::super::*;

        pub async fn get(shared: &Shared) -> Result<wire::Upkeep, ApiError> {
            maintenance::get_settings(&shared.context()).await
        }

        pub async fn set(
            shared: &Shared,
            caller: Caller,
            request: wire::Upkeep,
        ) -> Result<wire::Upkeep, ApiError> {
            maintenance::set_settings(&shared.context(), &Gate::new(shared), caller, request).await
        }

        pub async fn list(shared: &Shared) -> Result<wire::ListVerificationsReply, ApiError> {
            maintenance::list_verifications(&shared.context()).await
        }

        pub async fn check(
            shared: &Shared,
            request: wire::CheckVerificationRequest,
            told: ProgressSender<wire::CheckVerificationProgress>,
        ) -> Result<wire::CheckVerificationProgress, ApiError> {
            maintenance::check_verification(&shared.context(), request, told).await
        }
    }
}

pub(crate) mod admin {
    #[doc(hidden)]
    pub use crate::rpc::probe::{
        BootstrapState as Seen, applied_index as applied_by, bootstrap_state as look_at, has_vote,
        is_running as answers, knows_node as is_known,
    };
}

pub(crate) mod auth {
    use super::*;

    #[doc(hidden)]
    pub async fn carry_out(shared: &Shared, caller: Caller, command: Command) -> Result<Reply, ApiError> {
        Gate::new(shared).submit(&shared.context(), caller, command).await
    }

    #[doc(hidden)]
    pub async fn put_to(
        shared: &Shared,
        caller: Caller,
        command: Command,
    ) -> Result<Result<Reply, Refusal>, ApiError> {
        Gate::new(shared).try_submit(&shared.context(), caller, command).await
    }
}

pub(crate) mod explain {
    use super::*;

    #[doc(hidden)]
    pub async fn node(
        shared: &Shared,
        id: NodeId,
        status: wire::NodeStatus,
        told: ProgressSender<wire::ExplainNodeProgress>,
    ) -> Result<wire::ExplainNodeProgress, ApiError> {
        crate::rpc::explain::describe_node(&shared.context(), id, status, told).await
    }

    #[doc(hidden)]
    pub async fn stripe(
        shared: &Shared,
        request: wire::ExplainStripeRequest,
    ) -> Result<wire::ExplainStripeReply, ApiError> {
        crate::rpc::explain::describe_stripe(&shared.context(), &shared.health, request).await
    }
}

pub(crate) mod topology {
    use super::*;

    #[doc(hidden)]
    pub async fn plan(
        shared: &Shared,
        request: wire::PlanTopologyRequest,
    ) -> Result<wire::PlanTopologyReply, ApiError> {
        crate::rpc::topology::plan_topology(&shared.context(), request).await
    }

    #[doc(hidden)]
    pub async fn stage(
        shared: &Shared,
        caller: Caller,
        request: wire::StageTopologyRequest,
    ) -> Result<wire::TopologyReply, ApiError> {
        crate::rpc::topology::stage_topology(&shared.context(), &Gate::new(shared), caller, request).await
    }

    #[doc(hidden)]
    pub async fn apply(
        shared: &Shared,
        caller: Caller,
        request: wire::ApplyTopologyRequest,
    ) -> Result<wire::TopologyReply, ApiError> {
        crate::rpc::topology::apply_topology(&shared.context(), &Gate::new(shared), caller, request).await
    }

    #[doc(hidden)]
    pub async fn migrate(
        shared: &Shared,
        caller: Caller,
        request: wire::MigrateRequest,
    ) -> Result<wire::TopologyReply, ApiError> {
        crate::rpc::topology::start_migration(&shared.context(), &Gate::new(shared), caller, request).await
    }

    #[doc(hidden)]
    pub async fn cancel_migration(
        shared: &Shared,
        caller: Caller,
        request: wire::CancelMigrationRequest,
    ) -> Result<wire::TopologyReply, ApiError> {
        crate::rpc::topology::abort_migration(&shared.context(), &Gate::new(shared), caller, request).await
    }
}
