//! Calls the Members service.

use super::rpc::rpc;
use super::topology::Operator;
use crate::error::Result;
use farshore_core::id::NodeId;
use farshore_core::limits::CATALOGUE_CALL_MS;
use farshore_proto::channel::members;
use farshore_proto::peers::Peers;
use farshore_proto::wire::{self, ChangeMembersRequest, GetTrustReply, GetTrustRequest, ListMembersRequest};
use std::collections::BTreeMap;
use std::time::Duration;

impl Operator {
    pub(crate) async fn members(&self) -> Result<(u64, BTreeMap<String, String>)> {
        let reply = rpc!(self, Short, members.list_members, ListMembersRequest::default()).await?;
        Ok((reply.version, reply.entries))
    }

    pub(crate) async fn change_members(&self, request: ChangeMembersRequest) -> Result<bool> {
        Ok(!rpc!(self, Short, members.change_members, request).await?.is_outdated)
    }

    pub(crate) async fn machines(
        &self,
        request: wire::ListMachinesRequest,
    ) -> Result<wire::ListMachinesReply> {
        Ok(rpc!(self, Rows, members.list_machines, request).await?)
    }

    pub(crate) async fn preview_settings(
        &self,
        request: wire::PreviewSettingsRequest,
    ) -> Result<wire::PreviewSettingsReply> {
        Ok(rpc!(self, Scan, members.preview_settings, request).await?)
    }

    pub(crate) async fn report_findings(&self, request: wire::ReportFindingsRequest) -> Result<()> {
        rpc!(self, Short, members.report_findings, request).await?;
        Ok(())
    }

    pub(crate) async fn job_details(&self, request: wire::GetJobDetailsRequest) -> Result<bytes::Bytes> {
        Ok(rpc!(self, Short, members.get_job_details, request).await?.details)
    }
}

pub(crate) async fn get_trust(peers: &Peers, node: NodeId) -> Option<GetTrustReply> {
    let mut client = members(peers.channel(node)?);
    let call = client.get_trust(GetTrustRequest::default());
    Some(tokio::time::timeout(Duration::from_millis(CATALOGUE_CALL_MS), call).await.ok()?.ok()?.into_inner())
}
