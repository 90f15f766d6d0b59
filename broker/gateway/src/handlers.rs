//! One file for each Kafka API, named by its key. Each starts with its version table.
//!
//! A handler decodes, authorises, asks an actor or reads a view, and encodes. It decides nothing.

#[path = "handlers/25_add_offsets_to_txn.rs"]
pub mod add_offsets_to_txn;
#[path = "handlers/24_add_partitions_to_txn.rs"]
pub mod add_partitions_to_txn;
#[path = "handlers/80_add_raft_voter.rs"]
pub mod add_raft_voter;
#[path = "handlers/49_alter_client_quotas.rs"]
pub mod alter_client_quotas;
#[path = "handlers/33_alter_configs.rs"]
pub mod alter_configs;
#[path = "handlers/45_alter_partition_reassignments.rs"]
pub mod alter_partition_reassignments;
#[path = "handlers/34_alter_replica_log_dirs.rs"]
pub mod alter_replica_log_dirs;
#[path = "handlers/91_alter_share_group_offsets.rs"]
pub mod alter_share_group_offsets;
#[path = "handlers/51_alter_user_scram_credentials.rs"]
pub mod alter_user_scram_credentials;
#[path = "handlers/18_api_versions.rs"]
pub mod api_versions;
#[path = "handlers/69_consumer_group_describe.rs"]
pub mod consumer_group_describe;
#[path = "handlers/68_consumer_group_heartbeat.rs"]
pub mod consumer_group_heartbeat;
#[path = "handlers/30_create_acls.rs"]
pub mod create_acls;
#[path = "handlers/38_create_delegation_token.rs"]
pub mod create_delegation_token;
#[path = "handlers/37_create_partitions.rs"]
pub mod create_partitions;
#[path = "handlers/19_create_topics.rs"]
pub mod create_topics;
#[path = "handlers/31_delete_acls.rs"]
pub mod delete_acls;
#[path = "handlers/42_delete_groups.rs"]
pub mod delete_groups;
#[path = "handlers/21_delete_records.rs"]
pub mod delete_records;
#[path = "handlers/92_delete_share_group_offsets.rs"]
pub mod delete_share_group_offsets;
#[path = "handlers/20_delete_topics.rs"]
pub mod delete_topics;
#[path = "handlers/29_describe_acls.rs"]
pub mod describe_acls;
#[path = "handlers/48_describe_client_quotas.rs"]
pub mod describe_client_quotas;
#[path = "handlers/60_describe_cluster.rs"]
pub mod describe_cluster;
#[path = "handlers/32_describe_configs.rs"]
pub mod describe_configs;
#[path = "handlers/41_describe_delegation_token.rs"]
pub mod describe_delegation_token;
#[path = "handlers/15_describe_groups.rs"]
pub mod describe_groups;
#[path = "handlers/35_describe_log_dirs.rs"]
pub mod describe_log_dirs;
#[path = "handlers/61_describe_producers.rs"]
pub mod describe_producers;
#[path = "handlers/55_describe_quorum.rs"]
pub mod describe_quorum;
#[path = "handlers/90_describe_share_group_offsets.rs"]
pub mod describe_share_group_offsets;
#[path = "handlers/75_describe_topic_partitions.rs"]
pub mod describe_topic_partitions;
#[path = "handlers/65_describe_transactions.rs"]
pub mod describe_transactions;
#[path = "handlers/50_describe_user_scram_credentials.rs"]
pub mod describe_user_scram_credentials;
#[path = "handlers/43_elect_leaders.rs"]
pub mod elect_leaders;
#[path = "handlers/26_end_txn.rs"]
pub mod end_txn;
#[path = "handlers/40_expire_delegation_token.rs"]
pub mod expire_delegation_token;
#[path = "handlers/01_fetch.rs"]
pub mod fetch;
#[path = "handlers/10_find_coordinator.rs"]
pub mod find_coordinator;
#[path = "handlers/71_get_telemetry_subscriptions.rs"]
pub mod get_telemetry_subscriptions;
#[path = "handlers/12_heartbeat.rs"]
pub mod heartbeat;
#[path = "handlers/44_incremental_alter_configs.rs"]
pub mod incremental_alter_configs;
#[path = "handlers/22_init_producer_id.rs"]
pub mod init_producer_id;
#[path = "handlers/11_join_group.rs"]
pub mod join_group;
#[path = "handlers/13_leave_group.rs"]
pub mod leave_group;
#[path = "handlers/74_list_config_resources.rs"]
pub mod list_config_resources;
#[path = "handlers/16_list_groups.rs"]
pub mod list_groups;
#[path = "handlers/02_list_offsets.rs"]
pub mod list_offsets;
#[path = "handlers/46_list_partition_reassignments.rs"]
pub mod list_partition_reassignments;
#[path = "handlers/66_list_transactions.rs"]
pub mod list_transactions;
#[path = "handlers/03_metadata.rs"]
pub mod metadata;
#[path = "handlers/08_offset_commit.rs"]
pub mod offset_commit;
#[path = "handlers/47_offset_delete.rs"]
pub mod offset_delete;
#[path = "handlers/09_offset_fetch.rs"]
pub mod offset_fetch;
#[path = "handlers/23_offset_for_leader_epoch.rs"]
pub mod offset_for_leader_epoch;
#[path = "handlers/00_produce.rs"]
pub mod produce;
#[path = "handlers/72_push_telemetry.rs"]
pub mod push_telemetry;
#[path = "handlers/81_remove_raft_voter.rs"]
pub mod remove_raft_voter;
#[path = "handlers/39_renew_delegation_token.rs"]
pub mod renew_delegation_token;
#[path = "handlers/36_sasl_authenticate.rs"]
pub mod sasl_authenticate;
#[path = "handlers/17_sasl_handshake.rs"]
pub mod sasl_handshake;
#[path = "handlers/79_share_acknowledge.rs"]
pub mod share_acknowledge;
#[path = "handlers/78_share_fetch.rs"]
pub mod share_fetch;
#[path = "handlers/77_share_group_describe.rs"]
pub mod share_group_describe;
#[path = "handlers/76_share_group_heartbeat.rs"]
pub mod share_group_heartbeat;
#[path = "handlers/89_streams_group_describe.rs"]
pub mod streams_group_describe;
#[path = "handlers/88_streams_group_heartbeat.rs"]
pub mod streams_group_heartbeat;
#[path = "handlers/14_sync_group.rs"]
pub mod sync_group;
#[path = "handlers/28_txn_offset_commit.rs"]
pub mod txn_offset_commit;
#[path = "handlers/64_unregister_broker.rs"]
pub mod unregister_broker;
#[path = "handlers/57_update_features.rs"]
pub mod update_features;
#[path = "handlers/27_write_txn_markers.rs"]
pub mod write_txn_markers;

// The code that supports the handlers.
#[path = "handlers/support/acls.rs"]
mod acls;
#[path = "handlers/support/audited.rs"]
mod audited;
#[path = "handlers/support/configs.rs"]
pub mod configs;
#[path = "handlers/support/controllers.rs"]
mod controllers;
#[path = "handlers/support/dead_letter_topic.rs"]
mod dead_letter_topic;
#[path = "handlers/support/delegation.rs"]
mod delegation;
#[path = "handlers/support/durable.rs"]
mod durable;
#[path = "handlers/support/failover_hold.rs"]
mod failover_hold;
#[path = "handlers/support/fetch_reader.rs"]
mod fetch_reader;
#[path = "handlers/support/groups.rs"]
pub mod groups;
#[path = "handlers/support/identity.rs"]
mod identity;
#[path = "handlers/support/loggers.rs"]
mod loggers;
#[path = "handlers/support/lookup.rs"]
pub mod lookup;
#[path = "handlers/support/mirror_writes.rs"]
mod mirror_writes;
#[path = "handlers/support/mutations.rs"]
pub(crate) mod mutations;
#[path = "handlers/support/node_problems.rs"]
mod node_problems;
#[path = "handlers/support/produce_limits.rs"]
mod produce_limits;
#[path = "handlers/support/produce_order.rs"]
mod produce_order;
#[path = "handlers/support/read.rs"]
mod read;
#[path = "handlers/support/repeats.rs"]
mod repeats;
#[path = "handlers/support/replica_selector.rs"]
mod replica_selector;
#[path = "handlers/support/restore.rs"]
mod restore;
#[path = "handlers/support/schema_validation.rs"]
mod schema_validation;
#[path = "handlers/support/share_groups.rs"]
mod share_groups;
#[path = "handlers/support/share_reading.rs"]
mod share_reading;
#[path = "handlers/support/share_request.rs"]
mod share_request;
#[path = "handlers/support/transactions.rs"]
pub mod transactions;
#[path = "handlers/support/unverified.rs"]
pub mod unverified;
#[path = "handlers/support/voters.rs"]
mod voters;
