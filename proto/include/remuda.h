/* Remuda's wire protocol, version 1. Made from the catalogue in proto/: do not edit.
 *
 * Packed little-endian structs, framed as docs/reference/protocol.md says. A struct that was given has two
 * forms: as given, and `_extended` with the fields appended since; both are valid on the wire.
 * Needs C11 on a little-endian machine. */
#ifndef REMUDA_H
#define REMUDA_H

#include <assert.h>
#include <stddef.h>
#include <stdint.h>

#define REMUDA_PROTOCOL_1 1

#pragma pack(push, 1)

/* The head of every record. */
struct generic_message {
    uint8_t message_type;
    uint64_t node_uuid_upper;
    uint64_t node_uuid_lower;
    uint64_t header_length;
};

/* The first appended fields of every message. */
struct envelope {
    uint64_t body_length;
    uint64_t request_id;
    uint64_t generation;
    uint64_t sequence;
};

/* A UUID where many follow each other. */
struct uuid {
    uint64_t upper;
    uint64_t lower;
};

/* What one round adds to a job. */
struct appended_tasks {
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t task_count;
    uint64_t kept_page_count;
    uint64_t page_uuid_upper;
    uint64_t page_uuid_lower;
    uint64_t page_length;
    uint64_t run_count;
    uint64_t oldest_us;
    uint8_t closing;
};

/* One attempt of consecutive tasks that produced output and was then repeated, cancelled or
 * stopped. */
struct attempt_log {
    uint64_t segment_uuid_upper;
    uint64_t segment_uuid_lower;
    uint64_t first_task;
    uint64_t task_count;
    uint64_t attempt;
    uint32_t number;
    uint8_t state;
    uint8_t cause;
    int32_t exit_code;
};

/* Consecutive tasks of one job handled together. */
struct attempt_range {
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t first_task;
    uint64_t task_count;
    uint64_t attempt;
    uint8_t state;
};

/* A job that another job waits for. */
struct awaited_job {
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t awaited_uuid_upper;
    uint64_t awaited_uuid_lower;
    uint8_t state;
};

/* The tasks that have failed for good with one cause. */
struct cause_count {
    uint8_t cause;
    uint64_t task_count;
};

/* The checkpoint of one version of a task. See `checkpoint_save` for the fields. */
struct checkpoint_entry {
    uint64_t origin;
    uint64_t version_uuid_upper;
    uint64_t version_uuid_lower;
    uint64_t tree_uuid_upper;
    uint64_t tree_uuid_lower;
    uint64_t size_bytes;
    uint64_t work_us;
    uint64_t age_us;
    uint8_t is_foreign;
};

/* The reason for the state of some tasks of a job. The tasks need not be consecutive. */
struct explanation {
    uint8_t reason;
    uint64_t first_task;
    uint64_t task_count;
    uint64_t subject_uuid_upper;
    uint64_t subject_uuid_lower;
    uint64_t number;
    uint32_t text_length;
};

/* A failed task that stands for its group. */
struct failed_task {
    uint64_t task_index;
};

/* The tasks of a job that failed with the same cause and exit code. */
struct failure_count {
    uint8_t cause;
    int32_t exit_code;
    uint64_t task_count;
    uint32_t sample_count;
};

/* A grant or job change in the feed of a balancer group. */
struct feed_item {
    uint64_t index;
    uint8_t kind;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t first_task;
    uint64_t task_count;
    int32_t priority;
    uint64_t job_offset;
    uint8_t is_held;
    uint64_t move_number;
};

/* A condition of a transaction. */
struct key_compare {
    uint64_t key_length;
    uint64_t version;
};

/* A write of a transaction. */
struct key_write {
    uint64_t key_length;
    uint64_t value_length;
    uint8_t is_delete;
};

/* A missing replica of a block. */
struct lacking_replica {
    uint64_t block_uuid_upper;
    uint64_t block_uuid_lower;
    uint64_t owner_uuid_upper;
    uint64_t owner_uuid_lower;
    uint32_t length;
    uint8_t kind;
    uint8_t owner_count;
};

/* The outcomes of the tasks in one cell. */
struct map_cell {
    uint64_t done_count;
    uint64_t failed_count;
    uint64_t repeated_count;
};

/* The tasks that got their outcome in one minute. */
struct minute_count {
    uint64_t done_count;
    uint64_t failed_count;
};

/* Consecutive tasks with most of their inputs' bytes on the same machine. */
struct near_range {
    uint64_t machine_uuid_upper;
    uint64_t machine_uuid_lower;
    uint64_t first_task;
    uint64_t task_count;
};

/* A block that one node offers to another. */
struct offered_block {
    uint64_t block_uuid_upper;
    uint64_t block_uuid_lower;
    uint64_t stamp;
    uint32_t length;
    uint8_t kind;
    uint8_t replica_count;
};

/* An earlier version of the ring. */
struct older_ring {
    uint64_t ring_version;
    uint64_t member_count;
    uint8_t holds_blocks;
};

/* A group of unfinished jobs. */
struct open_count {
    uint64_t job_count;
    uint64_t task_count;
    uint64_t running_count;
};

/* A stored file with a part of what the rounds have said about a job. */
struct page_entry {
    uint64_t file_uuid_upper;
    uint64_t file_uuid_lower;
    uint64_t length;
};

/* The facts about a job that `job_status` lacks. */
struct part_entry {
    uint64_t ready_us;
    uint64_t cancelled_count;
    uint64_t noticed_count;
    uint64_t current_count;
    uint64_t index;
    uint64_t shrunk_index;
    uint64_t overtaken_count;
    uint64_t result_us;
    uint64_t reused_count;
    uint64_t oldest_us;
    uint64_t blocked_count;
    uint8_t may_reuse;
    uint8_t has_overtaken;
    uint8_t lacks_tasks;
};

/* A key and its rights. */
struct permit {
    uint8_t public_key[32];
    uint8_t role;
    uint64_t entry_uuid_upper;
    uint64_t entry_uuid_lower;
    uint64_t owner_uuid_upper;
    uint64_t owner_uuid_lower;
};

/* One register in a page of a shard. */
struct register_entry {
    uint64_t register_address;
    uint64_t sequence;
    uint64_t writer_uuid_upper;
    uint64_t writer_uuid_lower;
    uint64_t operation;
    uint64_t value_length;
};

/* A register shard whose highest tags were copied to a majority of its replicas in another ring
 * version. */
struct register_move {
    uint32_t part;
    uint64_t from_version;
    uint64_t to_version;
};

/* Consecutive register shards with the same active ring version. */
struct register_run {
    uint32_t part_count;
    uint64_t ring_version;
};

/* A named resource. */
struct resource_amount {
    uint32_t key;
    uint64_t amount;
};

/* Consecutive tasks that are done from the start. */
struct reused_run {
    uint64_t first_task;
    uint64_t task_count;
    uint64_t segment_uuid_upper;
    uint64_t segment_uuid_lower;
    uint8_t is_noticed;
};

/* A storage node of the ring. */
struct ring_member {
    uint64_t node_uuid_upper;
    uint64_t node_uuid_lower;
    uint64_t store_uuid_upper;
    uint64_t store_uuid_lower;
    uint32_t weight;
    uint32_t zone;
    uint64_t machine_uuid_upper;
    uint64_t machine_uuid_lower;
    uint64_t address_length;
};

/* A storage node as the leader sees it. */
struct ring_node {
    uint64_t node_uuid_upper;
    uint64_t node_uuid_lower;
    uint32_t weight;
    uint32_t zone;
    uint8_t state;
    uint64_t silent_ms;
    uint64_t removal_ms;
};

/* Consecutive tasks whose recorded result is in one segment. */
struct segment_range {
    uint64_t segment_uuid_upper;
    uint64_t segment_uuid_lower;
    uint64_t first_task;
    uint64_t task_count;
};

/* A weight or a rank that differs from the default. */
struct share_item {
    uint64_t subject_uuid_upper;
    uint64_t subject_uuid_lower;
    int32_t value;
};

/* A worker that has been unresponsive for a long time. */
struct silent_worker {
    uint64_t worker_uuid_upper;
    uint64_t worker_uuid_lower;
    uint64_t incarnation;
};

/* Tasks of a job that a worker must stop, or that were taken from it. */
struct stopping_tasks {
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t worker_uuid_upper;
    uint64_t worker_uuid_lower;
    uint64_t incarnation;
    uint8_t is_silent;
    uint8_t is_foreign;
};

/* Counters of a storage node since it started. */
struct storage_counters {
    uint64_t block_count;
    uint64_t block_bytes;
    uint64_t put_count;
    uint64_t put_bytes;
    uint64_t get_count;
    uint64_t get_bytes;
    uint64_t damaged_count;
};

/* The latest progress report of a storage node; all zero if it has not reported. */
struct storage_progress {
    uint64_t ring_version;
    uint64_t passed_version;
    uint64_t pass_round;
    uint64_t scrub_round;
    uint64_t block_count;
    uint64_t block_bytes;
    uint64_t pass_done;
    uint64_t pass_total;
    uint64_t lacking_count;
    uint64_t foreign_count;
    uint64_t moved_count;
    uint64_t moved_bytes;
    uint64_t scrub_done;
    uint64_t scrub_total;
    uint64_t damaged_count;
    uint64_t mended_count;
    uint64_t total_bytes;
    uint64_t free_bytes;
    uint64_t swept_round;
    uint64_t swept_count;
};

/* A running task. */
struct task_activity {
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t task_index;
    uint64_t attempt;
    uint64_t start_unix_us;
    uint16_t progress;
    uint16_t text_length;
};

/* Consecutive tasks with the same outcome. */
struct task_outcome {
    uint64_t first_task;
    uint64_t task_count;
    uint8_t state;
    uint8_t cause;
    int32_t exit_code;
    uint32_t earlier_attempts;
};

/* Consecutive tasks of a job. */
struct task_range {
    uint64_t first_task;
    uint64_t task_count;
};

/* A job that a client watches, with the job's state as the client knows it. */
struct watched_job {
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t ended_count;
    uint64_t running_count;
    uint64_t position;
};

/* As given. Dispatches a range of consecutive tasks of one job to a worker. */
struct worker_request {
    struct generic_message header;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t program_length;
    uint64_t num_input_files;
};

/* `worker_request` with what was appended to it. */
struct worker_request_extended {
    struct generic_message header;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t program_length;
    uint64_t num_input_files;
    struct envelope envelope;
    uint64_t first_task;
    uint64_t task_count;
    uint64_t job_task_count;
    uint64_t attempt;
    uint64_t epoch;
    uint64_t dispatch;
    uint64_t worker_incarnation;
    uint64_t assignment;
    uint64_t group;
    uint8_t program_kind;
    uint64_t description_length;
    uint8_t may_hand_back;
    uint8_t may_overlap;
    uint8_t separates_people;
};

/* As given. Reports the outcome of a range of tasks. Reports are sent in numbered *status
 * frames*. The worker sends one frame at a time, and resends the same records to the current
 * leader until it receives `worker_status_reply`. */
struct worker_status {
    struct generic_message header;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint8_t state;
};

/* `worker_status` with what was appended to it. */
struct worker_status_extended {
    struct generic_message header;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint8_t state;
    struct envelope envelope;
    uint64_t first_task;
    uint64_t task_count;
    uint64_t attempt;
    int32_t exit_code;
    uint8_t cause;
    uint64_t worker_incarnation;
    uint64_t frame;
    uint32_t frame_position;
    uint32_t frame_count;
    uint64_t segment_uuid_upper;
    uint64_t segment_uuid_lower;
    uint64_t stored_round;
    uint32_t format;
};

/* As given. Requests a whole file of at most 32 MiB. A larger file is refused with `too_large`
 * and must be fetched with `block_get`. */
struct file_request {
    struct generic_message header;
    uint64_t file_uuid_upper;
    uint64_t file_uuid_lower;
};

/* `file_request` with what was appended to it. */
struct file_request_extended {
    struct generic_message header;
    uint64_t file_uuid_upper;
    uint64_t file_uuid_lower;
    struct envelope envelope;
    uint64_t ring_version;
};

/* As given. A file's content. */
struct file_response {
    struct generic_message header;
    uint64_t file_uuid_upper;
    uint64_t file_uuid_lower;
    uint64_t file_length;
};

/* `file_response` with what was appended to it. */
struct file_response_extended {
    struct generic_message header;
    uint64_t file_uuid_upper;
    uint64_t file_uuid_lower;
    uint64_t file_length;
    struct envelope envelope;
    uint64_t ring_version;
};

/* Opens a connection. The receiver refuses a peer of another protocol version or cluster. */
struct hello {
    struct generic_message header;
    struct envelope envelope;
    uint32_t protocol_version;
    uint8_t role;
    uint64_t cluster_uuid_upper;
    uint64_t cluster_uuid_lower;
    uint64_t incarnation;
    uint64_t binary_version_length;
    uint64_t address_length;
    uint64_t start_uuid_upper;
    uint64_t start_uuid_lower;
    uint64_t copy_uuid_upper;
    uint64_t copy_uuid_lower;
    uint64_t place_uuid_upper;
    uint64_t place_uuid_lower;
    uint8_t is_temporary;
    uint64_t name_length;
    uint32_t format;
};

/* Accepts a connection. */
struct hello_reply {
    struct generic_message header;
    struct envelope envelope;
    uint32_t protocol_version;
    uint8_t role;
    uint64_t cluster_uuid_upper;
    uint64_t cluster_uuid_lower;
    uint64_t incarnation;
    uint64_t applied_index;
    uint32_t window;
    uint64_t binary_version_length;
    uint64_t masters_length;
    uint64_t revived_index;
};

/* Refuses a record, or reports that a request failed. */
struct error_reply {
    struct generic_message header;
    struct envelope envelope;
    uint16_t code;
    uint8_t refused_type;
    uint32_t retry_after_ms;
    uint64_t text_length;
    uint64_t instead_length;
};

/* Asks whether a node's event loop is alive. */
struct ping {
    struct generic_message header;
    struct envelope envelope;
};

/* Answers `ping`. */
struct pong {
    struct generic_message header;
    struct envelope envelope;
};

/* Submits a job. A repeated submission gets the same reply as the first. A different job under
 * the same UUID is refused. */
struct job_submit {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint64_t stored_round;
    uint64_t task_count;
    uint8_t program_kind;
    uint64_t program_length;
    uint64_t num_input_files;
    uint64_t description_length;
};

/* Confirms that the job is committed. The job survives any failure that a majority of the
 * masters survives. */
struct job_accepted {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t index;
};

/* Requests a job's state, either immediately or once the state is final. */
struct job_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t seen_index;
    uint8_t until_final;
    uint64_t selector_length;
};

/* A job's state. */
struct job_status {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint8_t state;
    uint64_t index;
    uint64_t task_count;
    uint64_t done_count;
    uint64_t failed_count;
    uint64_t running_count;
    uint64_t lost_attempts;
    uint64_t submitted_us;
    uint64_t finished_us;
    int32_t exit_code;
    uint64_t segment_count;
    uint64_t name_length;
    int32_t priority;
    uint8_t is_held;
    uint64_t crashed_attempts;
    uint64_t retry_of_uuid_upper;
    uint64_t retry_of_uuid_lower;
    uint64_t age_us;
    uint64_t owner_length;
};

/* Lists the jobs, newest first. Answered by `job_status` records under the same request id, then
 * `list_end`. */
struct job_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t before_index;
    uint32_t limit;
    uint64_t seen_index;
};

/* Ends a listing. */
struct list_end {
    struct generic_message header;
    struct envelope envelope;
    uint64_t count;
    uint64_t next;
    uint64_t index;
};

/* Cancels a job and all its tasks that have no outcome yet. A job in a final state is not
 * changed. Answered by `job_status`. */
struct job_cancel {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
};

/* Requests the outcomes of a job's tasks. Answered by `task_outcomes`. */
struct task_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t first_task;
    uint32_t limit;
    uint64_t seen_index;
};

/* Outcomes of a job's tasks, ordered by task index and without gaps. */
struct task_outcomes {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t index;
    uint64_t next_task;
    uint64_t outcome_count;
};

/* Requests the segments that hold the outputs and accounting of a job's tasks. Answered by
 * `segment_list`. */
struct segment_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t after;
    uint64_t seen_index;
    uint64_t fold;
};

/* The segments of a job with the ranges accepted from each. */
struct segment_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t index;
    uint64_t next;
    uint64_t range_count;
};

/* Requests a job's definition. Answered by `job_described`. */
struct job_describe {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t seen_index;
    uint64_t selector_length;
    uint8_t takes_outline;
};

/* A job as it was submitted, with each name replaced by the file or tree that it pointed to at
 * that time. */
struct job_described {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t index;
    uint64_t task_count;
    uint8_t program_kind;
    uint64_t program_length;
    uint64_t num_input_files;
    uint64_t description_length;
    uint8_t is_outline;
    uint8_t is_foreign;
};

/* Holds, releases, reprioritizes or forgets a job. Answered by `job_status` with the state after
 * the change; for *forget*, with the job's last state. */
struct job_change {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint8_t change;
    int32_t priority;
};

/* Asks a node to explain the state of tasks, as far as that node knows. Answered by
 * `explain_reply`. */
struct explain_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t task_index;
    uint64_t seen_index;
};

/* One node's explanation of the state of tasks. */
struct explain_reply {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t group;
    uint64_t explanation_count;
    uint64_t texts_length;
};

/* Writes keys if all conditions hold, in one log entry. Answered by `key_result`. */
struct key_transaction {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t stored_round;
    uint64_t compare_count;
    uint64_t write_count;
    uint64_t bytes_length;
};

/* Answers `key_transaction`. */
struct key_result {
    struct generic_message header;
    struct envelope envelope;
    uint8_t is_applied;
    uint64_t index;
};

/* Lists keys in order. Answered by `key_entry` records under the same request id, then
 * `list_end`. */
struct key_range {
    struct generic_message header;
    struct envelope envelope;
    uint32_t limit;
    uint64_t seen_index;
    uint64_t prefix_length;
    uint64_t after_length;
    uint8_t is_lookup;
};

/* A key and its value. */
struct key_entry {
    struct generic_message header;
    struct envelope envelope;
    uint64_t version;
    uint64_t key_length;
    uint64_t value_length;
    uint8_t is_shared;
    uint64_t owner_length;
};

/* Replaces the segments of a merge with one durable segment that holds their accepted results.
 * Answered by `segment_merged`. Repeating the request is harmless. */
struct segment_merge {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t merge;
    uint64_t session_index;
    uint64_t segment_uuid_upper;
    uint64_t segment_uuid_lower;
    uint64_t segment_count;
    uint64_t worker_uuid_upper;
    uint64_t worker_uuid_lower;
    uint64_t worker_incarnation;
    uint64_t stored_round;
};

/* Answers `segment_merge`. */
struct segment_merged {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint8_t is_listed;
};

/* Removes a permanently lost node from the roster. Answered by `node_forgotten`. If the node
 * returns, it registers as a new node. */
struct node_forget {
    struct generic_message header;
    struct envelope envelope;
    uint64_t entry_uuid_upper;
    uint64_t entry_uuid_lower;
    uint64_t incarnation;
    uint64_t session_index;
};

/* Confirms that the node is no longer in the roster. */
struct node_forgotten {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
};

/* Changes the ring. Answered by `ring_changed`. Refused with `not_allowed` while an earlier
 * change is in progress, unless it is forced. */
struct ring_change {
    struct generic_message header;
    struct envelope envelope;
    uint8_t action;
    uint64_t node_uuid_upper;
    uint64_t node_uuid_lower;
    uint32_t weight;
    uint8_t is_forced;
    uint64_t session_index;
    uint8_t sets_zone;
    uint64_t zone_length;
};

/* Confirms that the ring change is in the log. */
struct ring_changed {
    struct generic_message header;
    struct envelope envelope;
    uint64_t ring_version;
    uint64_t index;
};

/* Asks the leader for the status of the ring. Answered by `ring_status`. */
struct ring_status_query {
    struct generic_message header;
    struct envelope envelope;
};

/* The status of the ring. */
struct ring_status {
    struct generic_message header;
    struct envelope envelope;
    uint64_t ring_version;
    uint64_t oldest_version;
    uint64_t register_part_count;
    uint32_t replica_count;
    uint64_t partition_count;
    uint64_t pass_round;
    uint64_t scrub_round;
    uint64_t node_count;
    uint64_t progress_count;
    uint64_t sweep_round;
    uint64_t sweep_target;
    uint8_t is_marked;
    uint64_t missed_count;
};

/* Delivers a round's live set to the masters. Answered by `sweep_marked`. Only the leader
 * accepts it, and only while the task that computes the round's live set is unfinished. */
struct sweep_mark {
    struct generic_message header;
    struct envelope envelope;
    uint64_t sweep_round;
    uint64_t session_index;
    uint64_t worker_uuid_upper;
    uint64_t worker_uuid_lower;
    uint64_t worker_incarnation;
    uint64_t page_count;
    uint8_t is_proven;
};

/* Answers `sweep_mark`. */
struct sweep_marked {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
};

/* Registers a node of another tier with the masters. Committed to the log once per incarnation.
 * Answered by `node_registered`. */
struct node_register {
    struct generic_message header;
    struct envelope envelope;
    uint8_t role;
    uint64_t incarnation;
    uint32_t slot_count;
    uint64_t cpu_milli;
    uint64_t capacity_bytes;
    uint64_t store_uuid_upper;
    uint64_t store_uuid_lower;
    uint32_t weight;
    uint64_t machine_uuid_upper;
    uint64_t machine_uuid_lower;
    uint64_t address_length;
    uint64_t telemetry_address_length;
    uint64_t zone_length;
    uint64_t write_count;
};

/* Confirms that the node is in the roster. When a worker's group changes, every master that has
 * a session with the worker also sends this message unsolicited, with request id 0. The worker
 * adopts it as its assignment if `index` is higher than that of its current assignment. */
struct node_registered {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t group;
    uint64_t epoch;
    uint8_t is_primary;
    uint64_t ring_version;
    uint64_t balancers_length;
    uint8_t is_drained;
    uint64_t worker_count;
    uint16_t reserved_9;
};

/* Lists the roster. Answered by `node_entry` records under the same request id, then `list_end`. */
struct node_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
};

/* One node of the roster. */
struct node_entry {
    struct generic_message header;
    struct envelope envelope;
    uint64_t entry_uuid_upper;
    uint64_t entry_uuid_lower;
    uint8_t role;
    uint64_t incarnation;
    uint8_t leads;
    uint64_t group;
    uint32_t slot_count;
    uint64_t index;
    uint64_t machine_uuid_upper;
    uint64_t machine_uuid_lower;
    uint64_t address_length;
    uint64_t telemetry_address_length;
    uint64_t zone_length;
    uint8_t is_drained;
    uint8_t is_temporary;
    uint64_t name_length;
    uint64_t drain_reason_length;
};

/* Requests the ring and the addresses of its storage nodes. */
struct ring_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t ring_version;
};

/* The ring. Placement is a pure function of this message. */
struct ring_reply {
    struct generic_message header;
    struct envelope envelope;
    uint64_t ring_version;
    uint64_t partition_count;
    uint32_t replica_count;
    uint64_t member_count;
    uint64_t addresses_length;
    uint64_t older_count;
    uint64_t older_member_count;
    uint64_t register_run_count;
    uint64_t sweep_round;
    uint64_t awaited_count;
};

/* Reports workers from which their group's primary has received nothing for a minute. Their
 * slots do not count until they register again. There is no reply; the primary repeats the
 * message every ten seconds. */
struct workers_silent {
    struct generic_message header;
    struct envelope envelope;
    uint64_t group;
    uint64_t epoch;
    uint64_t worker_count;
};

/* Renews a balancer's lease. Sent every 0.25 s. */
struct lease_renew {
    struct generic_message header;
    struct envelope envelope;
    uint64_t group;
    uint64_t incarnation;
    uint64_t epoch;
    uint32_t worker_count;
    uint32_t reachable_count;
    uint32_t slot_count;
    uint64_t dispatched_count;
    uint64_t running_count;
    uint8_t reserved_1;
    uint64_t reserved_2;
    uint64_t known_index;
    uint64_t unsure_index;
    uint8_t awaits_worker;
    uint64_t stopping_count;
};

/* Answers `lease_renew`. */
struct lease_reply {
    struct generic_message header;
    struct envelope envelope;
    uint64_t epoch;
    uint8_t is_primary;
    uint32_t lease_ms;
    uint64_t feed_index;
    uint8_t reserved_1;
    uint8_t reserved_2;
    uint64_t auxiliary_uuid_upper;
    uint64_t auxiliary_uuid_lower;
    uint64_t reserved_3;
    uint64_t reserved_4;
    uint64_t group_worker_count;
};

/* Fetches a balancer group's feed from the leader. A long poll: it is answered when the feed has
 * items after `after_index`. It acknowledges all items up to that index. */
struct feed_pull {
    struct generic_message header;
    struct envelope envelope;
    uint64_t group;
    uint64_t incarnation;
    uint64_t after_index;
    uint64_t resume_job_uuid_upper;
    uint64_t resume_job_uuid_lower;
    uint64_t resume_task;
};

/* A batch of a balancer group's feed, in log order. */
struct feed_batch {
    struct generic_message header;
    struct envelope envelope;
    uint64_t group;
    uint64_t up_to_index;
    uint8_t is_complete;
    uint64_t next_job_uuid_upper;
    uint64_t next_job_uuid_lower;
    uint64_t next_task;
    uint64_t item_count;
    uint64_t jobs_length;
};

/* Reports ranges whose outcome a balancer cannot determine, because their worker is unresponsive
 * or a dispatch was lost. The leader counts a range as lost if its `state` is *lost*. Answered
 * by `ranges_unfinished`. */
struct ranges_lost {
    struct generic_message header;
    struct envelope envelope;
    uint64_t group;
    uint64_t epoch;
    uint64_t worker_uuid_upper;
    uint64_t worker_uuid_lower;
    uint64_t range_count;
};

/* Answers `ranges_lost` with the ranges that have no outcome yet and must be dispatched again. */
struct ranges_unfinished {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t range_count;
};

/* Confirms that the status frame is committed. Ranges that are not listed are final: they were
 * recorded, or had already finished in another way. */
struct worker_status_reply {
    struct generic_message header;
    struct envelope envelope;
    uint64_t worker_incarnation;
    uint64_t frame;
    uint64_t index;
    uint64_t range_count;
    uint32_t pause_ms;
};

/* Reports that a worker is alive and which tasks it holds. Sent to the primary and the auxiliary
 * of its group every 0.5 s plus `stretch_ms`, and when its content changes. */
struct worker_heartbeat {
    struct generic_message header;
    struct envelope envelope;
    uint64_t worker_incarnation;
    uint64_t assignment;
    uint64_t epoch;
    uint64_t dispatch_echo;
    uint32_t slot_count;
    uint32_t free_slot_count;
    uint64_t cpu_milli;
    uint64_t memory_bytes;
    uint8_t refusing;
    uint64_t range_count;
    uint64_t group;
    uint64_t foreign_count;
    uint64_t round_trip_us;
    uint64_t machine_uuid_upper;
    uint64_t machine_uuid_lower;
    uint32_t lent_count;
    uint64_t lent_cpu_milli;
    uint64_t lent_memory_bytes;
    uint64_t left_us;
    uint32_t stretch_ms;
    uint8_t is_for_upkeep;
    uint8_t proves_live_sets;
    uint8_t can_separate_people;
};

/* Answers `worker_heartbeat`. */
struct worker_heartbeat_reply {
    struct generic_message header;
    struct envelope envelope;
    uint64_t epoch;
    uint64_t last_dispatch;
    uint64_t range_count;
    uint64_t assignment;
    uint32_t stretch_ms;
};

/* Reports that tasks have ended and their slots are free. Their outcomes are being sent to the
 * masters. */
struct task_free {
    struct generic_message header;
    struct envelope envelope;
    uint64_t worker_incarnation;
    uint64_t busy_us;
    uint64_t range_count;
    uint8_t cannot_start;
};

/* Reports that the masters have acknowledged the outcomes of these tasks. */
struct task_settled {
    struct generic_message header;
    struct envelope envelope;
    uint64_t worker_incarnation;
    uint64_t range_count;
};

/* Asks a worker to return the tasks of these ranges that it has not started. */
struct task_recall {
    struct generic_message header;
    struct envelope envelope;
    uint64_t epoch;
    uint64_t range_count;
};

/* Returns tasks that the worker has not started and will not start. Sent in reply to
 * `task_recall`, and by a worker that shuts down or refuses a dispatch. */
struct task_returned {
    struct generic_message header;
    struct envelope envelope;
    uint64_t worker_incarnation;
    uint64_t range_count;
};

/* Reports a durable segment that holds the accounting, and any outputs, of tasks of one job
 * whose outcomes were reported earlier. Sent in a status frame together with `worker_status`
 * records. */
struct worker_segment {
    struct generic_message header;
    struct envelope envelope;
    uint64_t worker_incarnation;
    uint64_t frame;
    uint32_t frame_position;
    uint32_t frame_count;
    uint64_t segment_uuid_upper;
    uint64_t segment_uuid_lower;
    uint64_t range_count;
    uint64_t stored_round;
};

/* Asks a worker which tasks it is running. Answered by `activity_list`. */
struct activity_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
};

/* The tasks that a worker is running. */
struct activity_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t activity_count;
    uint64_t texts_length;
};

/* Requests the printed output of a running task from its worker. Answered by `output_chunk`, or
 * by an error if the worker is not running the task. */
struct output_pull {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t task_index;
    uint8_t kind;
    uint64_t offset;
    uint8_t follows_end;
};

/* The printed output of a running task, starting at the requested offset. */
struct output_chunk {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t task_index;
    uint64_t attempt;
    uint8_t kind;
    uint64_t offset;
    uint64_t content_length;
};

/* Asks a worker which machines store the inputs of tasks. Answered by `locality_reply`. A worker
 * that receives too many queries does not reply. */
struct locality_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t first_task;
    uint64_t task_count;
    uint64_t job_task_count;
    uint64_t description_length;
};

/* Reports the machines that store most of the inputs of tasks. */
struct locality_reply {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t first_task;
    uint64_t task_count;
    uint64_t range_count;
};

/* Lists a worker's named resources. Follows each `worker_heartbeat` of a worker that has any. */
struct worker_resources {
    struct generic_message header;
    struct envelope envelope;
    uint64_t resource_count;
};

/* A small segment that is durable in storage. A worker sends it before the status frame that
 * names it, to a master that tells the number of workers. The master passes it on with
 * `job_news`. It has no reply, and may be lost. */
struct segment_copy {
    struct generic_message header;
    struct envelope envelope;
    uint64_t content_length;
};

/* Reports a storage node's progress to the leader once a second, and renews the node's
 * membership lease. Answered by `storage_told`. */
struct storage_report {
    struct generic_message header;
    struct envelope envelope;
    uint64_t incarnation;
    uint64_t store_uuid_upper;
    uint64_t store_uuid_lower;
    uint64_t progress_count;
    uint64_t write_count;
    uint8_t cannot_write;
    uint64_t unreadable_round;
    uint8_t is_short_of_space;
};

/* Answers `storage_report`. */
struct storage_told {
    struct generic_message header;
    struct envelope envelope;
    uint64_t ring_version;
    uint64_t lease_ms;
    uint64_t pass_round;
    uint64_t scrub_round;
    uint64_t sweep_round;
    uint64_t mark_count;
    uint64_t fewer_after_ms;
    uint64_t hindrance_length;
    uint8_t is_proven;
    uint64_t given_up_count;
};

/* Asks the masters to activate a ring version for register shards. Answered by
 * `register_activated`, even if no move applied. */
struct register_activate {
    struct generic_message header;
    struct envelope envelope;
    uint64_t move_count;
};

/* Confirms that the entry is applied. See `ring_reply` for the versions that are now active. */
struct register_activated {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
};

/* Confirms a change that returns no other data. */
struct done {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
};

/* A long poll for up to 256 jobs. Waits until one of them has ended, no longer exists, or has
 * different counts or more segments than the client knows. Answered by a `job_news` for each
 * such job, then `list_end`. After 10 s without a change, answered by `list_end` alone. */
struct job_watch {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
    uint64_t job_count;
    uint64_t patience_us;
    uint8_t takes_copies;
};

/* An update on one watched job. */
struct job_news {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t kept_for_us;
    uint64_t position;
    uint8_t is_more;
    uint64_t status_length;
    uint64_t range_count;
    uint8_t is_private;
};

/* Reports that the client has read its jobs in a range of UUIDs. The masters forget the jobs in
 * the range that have ended, have no name and belong to `owner`. They remember consecutive UUIDs
 * in the space of one. */
struct jobs_read {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t first_uuid_upper;
    uint64_t first_uuid_lower;
    uint64_t last_uuid_upper;
    uint64_t last_uuid_lower;
    uint64_t owner_length;
};

/* Asks which jobs the given jobs wait for. Answered by `awaited_list`. */
struct awaited_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
    uint8_t is_deep;
    uint64_t job_count;
};

/* Answers `awaited_query`. */
struct awaited_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t awaited_count;
};

/* Requests the output of attempts whose result was not recorded. Answered by `attempt_list`. */
struct attempt_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t seen_index;
    uint64_t first_task;
    uint64_t task_count;
};

/* Answers `attempt_query`. */
struct attempt_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t attempt_count;
};

/* Appends a claim to the queue of a lock, unless the holder has one there. Answered by `done`.
 * Only `lock_state` says that the lock is held. Since data format 2. */
struct lock_take {
    struct generic_message header;
    struct envelope envelope;
    uint64_t holder_uuid_upper;
    uint64_t holder_uuid_lower;
    uint64_t session_index;
    uint8_t is_shared;
    uint64_t name_length;
};

/* Removes a claim, if it exists. Answered by `done`. Since data format 2. */
struct lock_release {
    struct generic_message header;
    struct envelope envelope;
    uint64_t holder_uuid_upper;
    uint64_t holder_uuid_lower;
    uint64_t session_index;
    uint64_t name_length;
};

/* Keeps a claim for 10 more seconds, without a log entry. Only the leader answers, with
 * `lock_state`. */
struct lock_renew {
    struct generic_message header;
    struct envelope envelope;
    uint64_t holder_uuid_upper;
    uint64_t holder_uuid_lower;
    uint64_t name_length;
};

/* Answers `lock_renew`. */
struct lock_state {
    struct generic_message header;
    struct envelope envelope;
    uint64_t token;
    uint8_t is_held;
    uint64_t index;
};

/* Stores a block. Answered by `block_stored` when the block is durable on the receiving node. */
struct block_put {
    struct generic_message header;
    struct envelope envelope;
    uint64_t block_uuid_upper;
    uint64_t block_uuid_lower;
    uint8_t kind;
    uint64_t ring_version;
    uint64_t hand_off_uuid_upper;
    uint64_t hand_off_uuid_lower;
    uint64_t content_length;
    uint8_t replica_count;
    uint64_t stamp;
    uint8_t is_short;
    uint8_t is_page;
};

/* Confirms that the block is durable on this node. */
struct block_stored {
    struct generic_message header;
    struct envelope envelope;
    uint64_t block_uuid_upper;
    uint64_t block_uuid_lower;
    uint64_t ring_version;
    uint8_t was_present;
    uint64_t stamp;
    uint64_t fewer_after_ms;
};

/* Requests a block, or a byte range of a block. */
struct block_get {
    struct generic_message header;
    struct envelope envelope;
    uint64_t block_uuid_upper;
    uint64_t block_uuid_lower;
    uint64_t ring_version;
    uint64_t offset;
    uint64_t length;
    uint8_t is_beside;
    uint8_t sends_receipt;
    uint8_t is_spare;
    uint8_t awaits_holder;
    uint64_t holder_uuid_upper;
    uint64_t holder_uuid_lower;
    uint64_t address_length;
    uint8_t wants_proof;
};

/* A block's bytes. */
struct block_content {
    struct generic_message header;
    struct envelope envelope;
    uint64_t block_uuid_upper;
    uint64_t block_uuid_lower;
    uint8_t kind;
    uint64_t block_length;
    uint64_t offset;
    uint64_t content_length;
};

/* Asks which blocks a node holds durably. Answered by `block_presence`. */
struct block_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t ring_version;
    uint64_t stamp;
    uint64_t block_count;
    uint8_t replica_count;
    uint8_t is_count;
};

/* Reports which of the queried blocks the node holds durably. */
struct block_presence {
    struct generic_message header;
    struct envelope envelope;
    uint64_t ring_version;
    uint64_t present_count;
    uint64_t stamp;
    uint64_t fewer_after_ms;
};

/* Asks a storage node for its counters and space. Answered by `storage_space`. */
struct storage_query {
    struct generic_message header;
    struct envelope envelope;
};

/* A storage node's counters and space. */
struct storage_space {
    struct generic_message header;
    struct envelope envelope;
    uint64_t total_bytes;
    uint64_t free_bytes;
    uint64_t counters_count;
};

/* Offers blocks to a node that owns them in the newest ring version. Answered by
 * `block_offered`. A confirmation counts only if both nodes have the same ring version, so a
 * node with a newer version refuses with `stale_ring` and a node with an older version with
 * `unavailable`. */
struct block_offer {
    struct generic_message header;
    struct envelope envelope;
    uint64_t ring_version;
    uint64_t block_count;
    uint64_t swept_round;
};

/* Answers `block_offer` with the state of each block. The offering node then sends the wanted
 * blocks with `block_put`. */
struct block_offered {
    struct generic_message header;
    struct envelope envelope;
    uint64_t ring_version;
    uint64_t state_count;
};

/* The location of a whole block on the node's machine, for a requester that can open it there.
 * The requester must verify the bytes, as with `block_get`. If it cannot open the file, it
 * requests the bytes instead. */
struct block_place {
    struct generic_message header;
    struct envelope envelope;
    uint64_t block_uuid_upper;
    uint64_t block_uuid_lower;
    uint64_t block_length;
    uint64_t path_length;
};

/* Asks a storage node which of its blocks are under-replicated. Answered by `lacking_list`. */
struct lacking_query {
    struct generic_message header;
    struct envelope envelope;
};

/* The missing replicas that the node has found since the last ring change. */
struct lacking_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t block_total;
    uint64_t replica_count;
};

/* Confirms that the `block_content` with this request id has arrived. There is no reply. */
struct block_receipt {
    struct generic_message header;
    struct envelope envelope;
};

/* Names a worker that has the block, or is fetching it and answers when it has. The requester
 * must verify its bytes. After any failure it repeats its `block_get` without an address. */
struct block_referral {
    struct generic_message header;
    struct envelope envelope;
    uint64_t holder_uuid_upper;
    uint64_t holder_uuid_lower;
    uint64_t block_length;
    uint32_t timeout_ms;
    uint64_t address_length;
};

/* A range of a block of content, with a proof that it belongs to the block's UUID. A block is
 * divided into pieces of 64 KiB, of which it must have at least two. */
struct block_range {
    struct generic_message header;
    struct envelope envelope;
    uint64_t block_uuid_upper;
    uint64_t block_uuid_lower;
    uint64_t block_length;
    uint64_t proof_length;
    uint64_t content_length;
};

/* Reads a register from one replica. Answered by `register_value`. Refused with `stale_ring` if
 * `ring_version` is not the active version of the register's shard, or if the shard is sealed. */
struct register_read {
    struct generic_message header;
    struct envelope envelope;
    uint64_t register_address;
    uint64_t ring_version;
    uint8_t wants_value;
    uint8_t is_local;
};

/* The durable state of a register on one replica. */
struct register_value {
    struct generic_message header;
    struct envelope envelope;
    uint64_t register_address;
    uint64_t ring_version;
    uint64_t sequence;
    uint64_t writer_uuid_upper;
    uint64_t writer_uuid_lower;
    uint64_t operation;
    uint64_t value_length;
};

/* Asks a replica to store a value if its tag is higher than the stored tag. Answered by
 * `register_written` when this tag or a higher one is durable. Refused in the same cases as
 * `register_read`. */
struct register_write {
    struct generic_message header;
    struct envelope envelope;
    uint64_t register_address;
    uint64_t ring_version;
    uint64_t sequence;
    uint64_t writer_uuid_upper;
    uint64_t writer_uuid_lower;
    uint64_t operation;
    uint64_t value_length;
};

/* Confirms that the tag, or a higher one, is durable on this node. */
struct register_written {
    struct generic_message header;
    struct envelope envelope;
    uint64_t register_address;
    uint64_t ring_version;
};

/* Asks a replica to permanently stop serving a register shard under a ring version, and to
 * return its registers of that shard. Answered by `register_sealed`, one page at a time. */
struct register_seal {
    struct generic_message header;
    struct envelope envelope;
    uint32_t part;
    uint64_t ring_version;
    uint64_t first_address;
};

/* Confirms that the shard is durably sealed, and returns one page of the replica's registers. */
struct register_sealed {
    struct generic_message header;
    struct envelope envelope;
    uint32_t part;
    uint64_t ring_version;
    uint8_t has_more;
    uint64_t entry_count;
    uint64_t values_length;
};

/* Copies registers to a replica in a ring version that is not active yet. The replica stores
 * each register whose tag is higher than the stored tag. Answered by `register_copied` when all
 * these tags, or higher ones, are durable. */
struct register_copy {
    struct generic_message header;
    struct envelope envelope;
    uint32_t part;
    uint64_t ring_version;
    uint64_t entry_count;
    uint64_t values_length;
};

/* Confirms that the registers are durable on this node. */
struct register_copied {
    struct generic_message header;
    struct envelope envelope;
    uint32_t part;
    uint64_t ring_version;
};

/* One round of a planner. It takes effect as a whole, or is refused. The job of a planner has
 * setting 41. */
struct task_append {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint64_t round_count;
    uint64_t stored_round;
    uint64_t job_count;
    uint64_t run_count;
};

/* Requests the pages of a job. Answered by `page_list`. */
struct page_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t seen_index;
};

/* Answers `page_query`. The bytes of the pages, one after the other, only ever grow at their
 * end. */
struct page_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t round_count;
    uint64_t page_count;
};

/* One message of the consensus library, from member to member. */
struct raft_message {
    struct generic_message header;
    struct envelope envelope;
    uint64_t from_member;
    uint64_t to_member;
    uint64_t content_length;
    uint32_t format;
};

/* Asks to be added to the masters as a learner, then as a voter. */
struct member_join {
    struct generic_message header;
    struct envelope envelope;
    uint64_t member;
    uint64_t cluster_uuid_upper;
    uint64_t cluster_uuid_lower;
    uint64_t address_length;
    uint32_t format;
};

/* Confirms that the member is in the configuration as a learner. It becomes a voter
 * automatically. */
struct member_joined {
    struct generic_message header;
    struct envelope envelope;
    uint64_t cluster_uuid_upper;
    uint64_t cluster_uuid_lower;
    uint64_t index;
};

/* Forwards the numbers of running tasks of a balancer group from the leader, so that every
 * master can report them. */
struct running_counts {
    struct generic_message header;
    struct envelope envelope;
    uint64_t group;
    uint64_t job_count;
};

/* Requests a running task's files from its worker. Answered by `files_chunk`. */
struct files_pull {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t task_index;
    uint8_t wants_list;
    uint64_t offset;
    uint64_t path_length;
};

/* Answers `files_pull`. */
struct files_chunk {
    struct generic_message header;
    struct envelope envelope;
    uint64_t inode;
    uint64_t attempt;
    uint64_t size_bytes;
    uint64_t content_length;
};

/* Asks a worker to stop running tasks as at a cancellation, and to return them to the queue.
 * Only tasks with checkpoints, or that can be preempted, obey. Answered by `pong`. */
struct task_requeue {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t range_count;
};

/* Asks whether a key belongs to a job's owner or to an admin. If not, the reply is an error. */
struct right_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t seen_index;
    uint8_t public_key[32];
};

/* Changes the time limit of a job, also for its running tasks. Needs data format 5. */
struct job_limit {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint64_t time_limit_us;
};

/* A node's state, published when it changes and at least every two seconds. `sequence` in the
 * envelope numbers all publications of one incarnation, so that a subscriber can detect gaps. */
struct telemetry_status {
    struct generic_message header;
    struct envelope envelope;
    uint8_t role;
    uint64_t incarnation;
    uint64_t status_length;
};

/* An event that an operator should know about. */
struct telemetry_alert {
    struct generic_message header;
    struct envelope envelope;
    uint8_t role;
    uint64_t incarnation;
    uint8_t level;
    uint64_t text_length;
};

/* Asks a node, on its ordinary port, for the publications that a subscriber missed. */
struct telemetry_snapshot_request {
    struct generic_message header;
    struct envelope envelope;
};

/* The publisher's current state as complete records: the newest status, then the alerts that it
 * still keeps. It covers all publications up to `last_sequence`. */
struct telemetry_snapshot {
    struct generic_message header;
    struct envelope envelope;
    uint64_t incarnation;
    uint64_t last_sequence;
    uint64_t records_length;
};

/* Lists the names and jobs that can be brought back, the newest first. Answered by `trash_list`. */
struct trash_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
    uint64_t selector_length;
};

/* Answers `trash_query`. */
struct trash_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t entries_length;
};

/* Brings a name back, or a job with its other forgotten parts. Needs data format 5. */
struct trash_restore {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t removed_index;
    uint64_t name_length;
};

/* Gives the names and the ended jobs of one owner to a person. Needs data format 5. */
struct owner_transfer {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t from_length;
    uint64_t to_length;
};

/* Makes a storage node rewrite each volume that has deleted blocks. Answered by `compact_state`. */
struct compact_order {
    struct generic_message header;
    struct envelope envelope;
    uint8_t begins;
};

/* Answers `compact_order`. */
struct compact_state {
    struct generic_message header;
    struct envelope envelope;
    uint8_t state;
};

/* Adds a key to the access list. The sender connects with the key of an invitation. A person may
 * use their own key, to add another one or a personal worker. */
struct access_join {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint8_t public_key[32];
    uint8_t role;
    uint64_t entry_uuid_upper;
    uint64_t entry_uuid_lower;
    uint8_t is_temporary;
    uint64_t name_length;
};

/* Answers `access_join`. */
struct access_joined {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint8_t role;
    uint64_t name_length;
};

/* Adds an invitation. Only the sender knows its secret key. A person who is not an admin may
 * invite only themselves. */
struct access_invite {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint8_t public_key[32];
    uint8_t role;
    uint64_t use_count;
    uint64_t lifetime_us;
    uint64_t name_length;
};

/* Revokes a key, or a person with all their keys, invitations and personal workers. A person who
 * is not an admin may revoke only their own keys. */
struct access_revoke {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint8_t public_key[32];
    uint64_t name_length;
};

/* Lists the keys. Answered by `access_entry` records, then `list_end`. */
struct access_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
    uint8_t public_key[32];
};

/* A key of the access list. */
struct access_entry {
    struct generic_message header;
    struct envelope envelope;
    uint8_t public_key[32];
    uint8_t role;
    uint8_t is_invitation;
    uint8_t is_revoked;
    uint64_t entry_uuid_upper;
    uint64_t entry_uuid_lower;
    uint64_t age_us;
    uint64_t left_us;
    uint64_t use_count;
    uint64_t name_length;
    uint64_t inviter_length;
    uint8_t is_private;
};

/* Requests the changes to the access list. Answered by `access_update` if there are any. */
struct access_pull {
    struct generic_message header;
    struct envelope envelope;
    uint64_t after_index;
    uint8_t public_key[32];
};

/* Changes to the access list. A master also sends this unasked to the nodes that are connected
 * to it. Only masters get invitations, and workers get no keys of workers. */
struct access_update {
    struct generic_message header;
    struct envelope envelope;
    uint64_t after_index;
    uint64_t index;
    uint64_t permit_count;
};

/* Asks a node of an open cluster for the public key that it would use in a closed one. Answered
 * by `key_offer`. */
struct key_request {
    struct generic_message header;
    struct envelope envelope;
    uint64_t masters_length;
};

/* Answers `key_request`. */
struct key_offer {
    struct generic_message header;
    struct envelope envelope;
    uint8_t public_key[32];
};

/* Enters the nodes of an open cluster into the access list. A closed cluster refuses it. */
struct cluster_secure {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint8_t is_first;
    uint64_t permit_count;
};

/* Adds a token: a key with the role *viewer* or *deputy*, whose secret only the sender knows. A
 * person who is not an admin may name only themselves. */
struct access_token {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint8_t public_key[32];
    uint8_t role;
    uint64_t lifetime_us;
    uint64_t name_length;
};

/* Lists the tokens that are valid, always from the newest state. Answered by `access_entry`
 * records, then `list_end`. */
struct token_query {
    struct generic_message header;
    struct envelope envelope;
};

/* Says whether one key is that of a worker. */
struct access_vouch {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t permit_count;
};

/* Changes the settings of a person. A number with all bits set leaves its setting unchanged. */
struct owner_set {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint32_t weight;
    uint64_t job_limit;
    uint64_t byte_limit;
    uint8_t is_admin;
    uint8_t has_system_user;
    uint64_t name_length;
    uint64_t system_user_length;
};

/* Lists the people, and the other owners of unfinished jobs. Answered by `owner_entry` records,
 * then `list_end`. */
struct owner_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
};

/* The settings of an owner and their use of the cluster. */
struct owner_entry {
    struct generic_message header;
    struct envelope envelope;
    uint8_t is_person;
    uint8_t is_admin;
    uint32_t weight;
    uint64_t job_limit;
    uint64_t byte_limit;
    uint64_t job_count;
    uint64_t running_count;
    uint64_t byte_count;
    uint64_t name_length;
    uint64_t system_user_length;
};

/* Reports the bytes of a person, which garbage collection has counted. */
struct owner_bytes {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t byte_count;
    uint64_t name_length;
};

/* Sets the priority of a job across owners. */
struct job_rank {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    int32_t rank;
};

/* The weights and ranks of a closed cluster. It occurs only inside a `feed_batch`. */
struct owner_shares {
    struct generic_message header;
    struct envelope envelope;
    uint64_t weight_count;
    uint64_t rank_count;
    uint8_t separates_people;
};

/* Requests a piece of the masters' state. Refused with `lapsed` if the master no longer has the
 * state that the request continues; the sender must then start from the beginning. */
struct backup_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t offset;
};

/* A piece of the masters' state, in the encoding of snapshots. */
struct backup_piece {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t cluster_uuid_upper;
    uint64_t cluster_uuid_lower;
    uint64_t log_time_us;
    uint64_t total_bytes;
    uint64_t content_length;
};

/* Lists the members of the Raft group. Answered by `member_entry` records, then `list_end`. */
struct member_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
};

/* A member of the Raft group. */
struct member_entry {
    struct generic_message header;
    struct envelope envelope;
    uint64_t member;
    uint8_t is_voter;
    uint8_t leads;
    uint64_t entry_uuid_upper;
    uint64_t entry_uuid_lower;
    uint64_t address_length;
};

/* Removes a master from the Raft group. A learner takes a voter's place in the same step. */
struct member_remove {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t member;
};

/* Begins, renews or ends a backup. For 60 s the masters accept no live set. They keep the
 * segments that are listed now even after a merge. Needs data format 4. */
struct backup_hold {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t backup_uuid_upper;
    uint64_t backup_uuid_lower;
    uint8_t has_ended;
};

/* Drains a worker, or lets it take tasks again. Answered by `done`. */
struct node_drain {
    struct generic_message header;
    struct envelope envelope;
    uint64_t entry_uuid_upper;
    uint64_t entry_uuid_lower;
    uint8_t is_drained;
    uint64_t session_index;
    uint64_t reason_length;
};

/* Asks a balancer which of these workers it hears from. Answered by `heard_list`. */
struct heard_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t worker_count;
    uint8_t wants_statuses;
};

/* Answers `heard_query`. */
struct heard_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t worker_count;
    uint64_t statuses_length;
    uint64_t mixing_count;
    uint8_t separates_people;
};

/* Asks a node to check its machine, for `remuda doctor`. Answered at once by `node_checked`. The
 * sender repeats the request until the reply has a report. */
struct node_check {
    struct generic_message header;
    struct envelope envelope;
    uint64_t check_uuid_upper;
    uint64_t check_uuid_lower;
    uint64_t input_uuid_upper;
    uint64_t input_uuid_lower;
    uint64_t input_length;
    uint64_t addresses_length;
};

/* Answers `node_check`. */
struct node_checked {
    struct generic_message header;
    struct envelope envelope;
    uint64_t time_us;
    uint64_t report_length;
};

/* Makes a worker register at once, so that it learns of a `node_drain`. Answered by `pong`. */
struct drain_notice {
    struct generic_message header;
    struct envelope envelope;
};

/* Finds jobs, newest first. Answered by `jobs_found`. */
struct job_search {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
    uint64_t before_index;
    uint32_t limit;
    uint32_t states;
    uint64_t owner_length;
    uint64_t name_length;
};

/* Answers `job_search`. A master tests at most 20,000 jobs for one reply, so a reply may be
 * empty although more jobs match. */
struct jobs_found {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t next;
    uint64_t statuses_length;
};

/* Counts the outcomes in consecutive cells of equally many tasks. Answered by `task_map`. */
struct task_map_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t seen_index;
    uint64_t first_task;
    uint64_t cell_tasks;
    uint32_t cell_count;
};

/* Answers `task_map_query`, with at least one cell unless none was requested. */
struct task_map {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t cell_count;
};

/* Counts the failed tasks of a job by cause and exit code. Answered by `failure_list`. */
struct failure_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t seen_index;
    uint32_t sample_count;
};

/* Answers `failure_query`. */
struct failure_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t group_count;
    uint64_t sample_count;
};

/* Lists events. Answered by `event_list`, always from the newest state. */
struct event_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t after_id;
    uint64_t before_id;
    uint64_t kinds;
    uint64_t subject_uuid_upper;
    uint64_t subject_uuid_lower;
    uint32_t limit;
    uint8_t is_backward;
    uint64_t person_length;
};

/* Answers `event_query`. It has a *gap* wherever events of a selected kind may have been
 * dropped. */
struct event_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t last_id;
    uint64_t events_length;
};

/* An event. */
struct event_entry {
    struct generic_message header;
    struct envelope envelope;
    uint64_t id;
    uint64_t unix_us;
    uint8_t kind;
    uint64_t subject_uuid_upper;
    uint64_t subject_uuid_lower;
    uint8_t state;
    uint8_t public_key[32];
    uint64_t actor_length;
    uint64_t name_length;
    uint64_t owner_length;
    uint64_t detail_length;
};

/* Counts the jobs and tasks of all users. Answered by `totals`. */
struct totals_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
};

/* Answers `totals_query`. The totals count from the cluster's first event, and never fall. */
struct totals {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t done_jobs;
    uint64_t failed_jobs;
    uint64_t cancelled_jobs;
    uint64_t done_tasks;
    uint64_t cancelled_tasks;
    uint64_t lost_attempts;
    uint64_t failure_count;
    uint64_t minute_count;
    uint64_t open_count;
};

/* Asks a node for the last lines of its log. Answered by `log_lines`. */
struct log_query {
    struct generic_message header;
    struct envelope envelope;
};

/* Answers `log_query`. */
struct log_lines {
    struct generic_message header;
    struct envelope envelope;
    uint64_t text_length;
};

/* Counts the unfinished tasks that may run now. Answered by `demand_list`. */
struct demand_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
    uint64_t first_index;
};

/* Answers `demand_query` for at most 5,000 jobs. Jobs that are held or wait for other jobs are
 * left out. */
struct demand_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t next;
    uint64_t entries_length;
};

/* The tasks of one owner that have the same size. Part of a `demand_list`. */
struct demand_entry {
    struct generic_message header;
    struct envelope envelope;
    uint64_t waiting_count;
    uint64_t running_count;
    uint64_t unfinished_count;
    uint32_t cpu_milli;
    uint64_t memory_bytes;
    uint64_t time_us;
    uint64_t owner_length;
    uint64_t resources_length;
    uint64_t second_memory_bytes;
};

/* Asks the client that serves a job's files. The leader replies when it has the answer, or after
 * two seconds without one. */
struct relay_ask {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t question_length;
};

/* Answers `relay_ask`. */
struct relay_reply {
    struct generic_message header;
    struct envelope envelope;
    uint64_t absent_us;
    uint64_t index;
    uint64_t answer_length;
};

/* Waits up to two seconds for questions about the sender's own jobs. It ends the sender's
 * earlier poll. */
struct relay_poll {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_count;
};

/* A question of a worker. Answers `relay_poll`. */
struct relay_question {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t question_length;
};

/* Gives the answer to a `relay_question` to all workers that wait for it. */
struct relay_answer {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t question_length;
    uint64_t answer_length;
};

/* Sets or removes a secret of the sender. */
struct secret_set {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint8_t public_key[32];
    uint64_t name_length;
    uint64_t value_length;
};

/* Lists the sender's secrets without their values. Answered by `secret_entry` records, then
 * `list_end`. */
struct secret_list {
    struct generic_message header;
    struct envelope envelope;
};

/* Requests the secrets that an unfinished job names. Answered by `secret_entry` records, then
 * `list_end`. */
struct secret_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
};

/* A secret. */
struct secret_entry {
    struct generic_message header;
    struct envelope envelope;
    uint64_t age_us;
    uint8_t needs_own_user;
    uint64_t name_length;
    uint64_t value_length;
    uint64_t since_us;
};

/* Tells the leader that a worker has stopped with all its tasks, so that no new primary waits
 * for it. Answered by `done`. */
struct worker_stopped {
    struct generic_message header;
    struct envelope envelope;
    uint64_t worker_uuid_upper;
    uint64_t worker_uuid_lower;
    uint64_t incarnation;
};

/* Claims scarce room on storage for the outputs of an attempt. Answered by `room_claimed`. */
struct room_claim {
    struct generic_message header;
    struct envelope envelope;
    uint64_t number;
    uint64_t replica_bytes;
    uint64_t duration_us;
};

/* Answers `room_claim`. */
struct room_claimed {
    struct generic_message header;
    struct envelope envelope;
    uint64_t earlier_bytes;
    uint64_t index;
};

/* Requests a piece of the list of keepers: the names and jobs with their files. Refused with
 * `lapsed` if the master no longer has the list; the sender must then start from the beginning. */
struct keeper_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t offset;
};

/* A piece of the list of keepers, in the encoding of `proto/src/keepers.rs`. */
struct keeper_piece {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t total_bytes;
    uint8_t may_report;
    uint64_t content_length;
};

/* Replaces the findings of the last check, unless those are of a later list. Needs data format
 * 4. */
struct loss_report {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t checked_index;
    uint64_t lost_count;
    uint64_t away_count;
    uint64_t lacking_count;
    uint8_t is_incomplete;
    uint64_t examples_length;
    uint64_t ended_count;
};

/* Gives up losses, so that garbage collection goes on. Needs data format 4. */
struct loss_give_up {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t reset_shard_count;
    uint64_t examples_length;
    uint64_t loss_count;
};

/* Asks for the findings of the last check, and for what holds up garbage collection. */
struct loss_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
};

/* Answers `loss_query`. */
struct loss_state {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint32_t format;
    uint64_t checked_index;
    uint64_t lost_count;
    uint64_t away_count;
    uint64_t lacking_count;
    uint8_t is_incomplete;
    uint8_t is_check_due;
    uint8_t is_backing_up;
    uint64_t given_up_count;
    uint64_t reset_shard_count;
    uint64_t stuck_shard_count;
    uint64_t examples_length;
};

/* Tells the leader that an upload is in progress. The leader delays the round that would delete
 * its blocks until the writer has stamped them again. Answered by `upload_held`. */
struct upload_hold {
    struct generic_message header;
    struct envelope envelope;
    uint64_t stored_round;
};

/* Answers `upload_hold`. */
struct upload_held {
    struct generic_message header;
    struct envelope envelope;
    uint64_t sweep_round;
    uint64_t interval_us;
    uint64_t index;
};

/* Requests jobs together with their retries. Answered by `part_list`. */
struct part_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t seen_index;
    uint64_t job_count;
};

/* Answers `part_query`, with the listed jobs in the order of their submission. */
struct part_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t entry_count;
    uint64_t statuses_length;
};

/* Requests what the masters keep about a job for people. Answered by `job_details`. */
struct detail_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t seen_index;
    uint64_t first_overtaken;
};

/* Answers `detail_query`. */
struct job_details {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t labels_length;
    uint64_t trouble_length;
    uint64_t noticed_count;
    uint64_t retried_count;
    uint64_t overtaken_count;
    uint64_t largest_memory_bytes;
};

/* Sets the labels of a job: names for people, which do not change what it computes. */
struct job_label {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint64_t labels_length;
};

/* Records that a job takes the place of a new submission. `last` and the name select it from now
 * on, and its retention starts again. */
struct job_reuse {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint8_t is_removal;
    uint64_t name_length;
};

/* Names some tasks of a retry whose description is stored as a file, which the masters cannot
 * read. Once they know all of them, the retry adds up with others. */
struct retry_tasks {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint64_t range_count;
};

/* Cancels some tasks of a job. Tasks with an outcome keep it. */
struct task_cancel {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint64_t range_count;
};

/* Says why a worker has given up an attempt through no fault of its task. */
struct job_trouble {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint64_t text_length;
};

/* Submits a job in which some tasks are done already. Answered as `job_submit` is. */
struct reuse_submit {
    struct generic_message header;
    struct envelope envelope;
    uint64_t session_index;
    uint64_t oldest_us;
    uint64_t submit_length;
    uint64_t run_count;
};

/* Records a stored tree as the checkpoint of a task. It has no effect if the task is done, or
 * has a checkpoint of this version with as much work. */
struct checkpoint_save {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t session_index;
    uint64_t task_index;
    uint64_t origin;
    uint64_t version_uuid_upper;
    uint64_t version_uuid_lower;
    uint64_t tree_uuid_upper;
    uint64_t tree_uuid_lower;
    uint64_t tree_length;
    uint64_t size_bytes;
    uint64_t work_us;
    uint64_t stored_round;
};

/* Requests the checkpoints that a job shares with its retries. Answered by `checkpoint_list`. */
struct checkpoint_query {
    struct generic_message header;
    struct envelope envelope;
    uint64_t job_uuid_upper;
    uint64_t job_uuid_lower;
    uint64_t seen_index;
    uint64_t first_origin;
    uint64_t end_origin;
    uint64_t limit;
};

/* Answers `checkpoint_query`. */
struct checkpoint_list {
    struct generic_message header;
    struct envelope envelope;
    uint64_t index;
    uint64_t entry_count;
};

#pragma pack(pop)

/* What byte 0 of a record says. */
enum remuda_message_type {
    REMUDA_WORKER_REQUEST = 0x01,
    REMUDA_WORKER_STATUS = 0x02,
    REMUDA_FILE_REQUEST = 0x03,
    REMUDA_FILE_RESPONSE = 0x04,
    REMUDA_HELLO = 0x08,
    REMUDA_HELLO_REPLY = 0x09,
    REMUDA_ERROR_REPLY = 0x0a,
    REMUDA_PING = 0x0b,
    REMUDA_PONG = 0x0c,
    REMUDA_JOB_SUBMIT = 0x10,
    REMUDA_JOB_ACCEPTED = 0x11,
    REMUDA_JOB_QUERY = 0x12,
    REMUDA_JOB_STATUS = 0x13,
    REMUDA_JOB_LIST = 0x14,
    REMUDA_LIST_END = 0x15,
    REMUDA_JOB_CANCEL = 0x16,
    REMUDA_TASK_QUERY = 0x17,
    REMUDA_TASK_OUTCOMES = 0x18,
    REMUDA_SEGMENT_QUERY = 0x19,
    REMUDA_SEGMENT_LIST = 0x1a,
    REMUDA_JOB_DESCRIBE = 0x1b,
    REMUDA_JOB_DESCRIBED = 0x1c,
    REMUDA_JOB_CHANGE = 0x1d,
    REMUDA_EXPLAIN_QUERY = 0x1e,
    REMUDA_EXPLAIN_REPLY = 0x1f,
    REMUDA_KEY_TRANSACTION = 0x20,
    REMUDA_KEY_RESULT = 0x21,
    REMUDA_KEY_RANGE = 0x22,
    REMUDA_KEY_ENTRY = 0x23,
    REMUDA_SEGMENT_MERGE = 0x24,
    REMUDA_SEGMENT_MERGED = 0x25,
    REMUDA_NODE_FORGET = 0x26,
    REMUDA_NODE_FORGOTTEN = 0x27,
    REMUDA_RING_CHANGE = 0x28,
    REMUDA_RING_CHANGED = 0x29,
    REMUDA_RING_STATUS_QUERY = 0x2a,
    REMUDA_RING_STATUS = 0x2b,
    REMUDA_SWEEP_MARK = 0x2e,
    REMUDA_SWEEP_MARKED = 0x2f,
    REMUDA_NODE_REGISTER = 0x30,
    REMUDA_NODE_REGISTERED = 0x31,
    REMUDA_NODE_LIST = 0x32,
    REMUDA_NODE_ENTRY = 0x33,
    REMUDA_RING_QUERY = 0x34,
    REMUDA_RING_REPLY = 0x35,
    REMUDA_WORKERS_SILENT = 0x36,
    REMUDA_LEASE_RENEW = 0x38,
    REMUDA_LEASE_REPLY = 0x39,
    REMUDA_FEED_PULL = 0x3a,
    REMUDA_FEED_BATCH = 0x3b,
    REMUDA_RANGES_LOST = 0x3c,
    REMUDA_RANGES_UNFINISHED = 0x3d,
    REMUDA_WORKER_STATUS_REPLY = 0x40,
    REMUDA_WORKER_HEARTBEAT = 0x41,
    REMUDA_WORKER_HEARTBEAT_REPLY = 0x42,
    REMUDA_TASK_FREE = 0x43,
    REMUDA_TASK_SETTLED = 0x44,
    REMUDA_TASK_RECALL = 0x45,
    REMUDA_TASK_RETURNED = 0x46,
    REMUDA_WORKER_SEGMENT = 0x47,
    REMUDA_ACTIVITY_QUERY = 0x48,
    REMUDA_ACTIVITY_LIST = 0x49,
    REMUDA_OUTPUT_PULL = 0x4a,
    REMUDA_OUTPUT_CHUNK = 0x4b,
    REMUDA_LOCALITY_QUERY = 0x4c,
    REMUDA_LOCALITY_REPLY = 0x4d,
    REMUDA_WORKER_RESOURCES = 0x4e,
    REMUDA_SEGMENT_COPY = 0x4f,
    REMUDA_STORAGE_REPORT = 0x50,
    REMUDA_STORAGE_TOLD = 0x51,
    REMUDA_REGISTER_ACTIVATE = 0x52,
    REMUDA_REGISTER_ACTIVATED = 0x53,
    REMUDA_DONE = 0x54,
    REMUDA_JOB_WATCH = 0x55,
    REMUDA_JOB_NEWS = 0x56,
    REMUDA_JOBS_READ = 0x57,
    REMUDA_AWAITED_QUERY = 0x58,
    REMUDA_AWAITED_LIST = 0x59,
    REMUDA_ATTEMPT_QUERY = 0x5a,
    REMUDA_ATTEMPT_LIST = 0x5b,
    REMUDA_LOCK_TAKE = 0x5c,
    REMUDA_LOCK_RELEASE = 0x5d,
    REMUDA_LOCK_RENEW = 0x5e,
    REMUDA_LOCK_STATE = 0x5f,
    REMUDA_BLOCK_PUT = 0x60,
    REMUDA_BLOCK_STORED = 0x61,
    REMUDA_BLOCK_GET = 0x62,
    REMUDA_BLOCK_CONTENT = 0x63,
    REMUDA_BLOCK_QUERY = 0x64,
    REMUDA_BLOCK_PRESENCE = 0x65,
    REMUDA_STORAGE_QUERY = 0x66,
    REMUDA_STORAGE_SPACE = 0x67,
    REMUDA_BLOCK_OFFER = 0x68,
    REMUDA_BLOCK_OFFERED = 0x69,
    REMUDA_BLOCK_PLACE = 0x6a,
    REMUDA_LACKING_QUERY = 0x6b,
    REMUDA_LACKING_LIST = 0x6c,
    REMUDA_BLOCK_RECEIPT = 0x6d,
    REMUDA_BLOCK_REFERRAL = 0x6e,
    REMUDA_BLOCK_RANGE = 0x6f,
    REMUDA_REGISTER_READ = 0x70,
    REMUDA_REGISTER_VALUE = 0x71,
    REMUDA_REGISTER_WRITE = 0x72,
    REMUDA_REGISTER_WRITTEN = 0x73,
    REMUDA_REGISTER_SEAL = 0x74,
    REMUDA_REGISTER_SEALED = 0x75,
    REMUDA_REGISTER_COPY = 0x76,
    REMUDA_REGISTER_COPIED = 0x77,
    REMUDA_TASK_APPEND = 0x78,
    REMUDA_PAGE_QUERY = 0x79,
    REMUDA_PAGE_LIST = 0x7a,
    REMUDA_RAFT_MESSAGE = 0x80,
    REMUDA_MEMBER_JOIN = 0x81,
    REMUDA_MEMBER_JOINED = 0x82,
    REMUDA_RUNNING_COUNTS = 0x83,
    REMUDA_FILES_PULL = 0x88,
    REMUDA_FILES_CHUNK = 0x89,
    REMUDA_TASK_REQUEUE = 0x8a,
    REMUDA_RIGHT_QUERY = 0x8b,
    REMUDA_JOB_LIMIT = 0x8c,
    REMUDA_TELEMETRY_STATUS = 0x90,
    REMUDA_TELEMETRY_ALERT = 0x91,
    REMUDA_TELEMETRY_SNAPSHOT_REQUEST = 0x92,
    REMUDA_TELEMETRY_SNAPSHOT = 0x93,
    REMUDA_TRASH_QUERY = 0x98,
    REMUDA_TRASH_LIST = 0x99,
    REMUDA_TRASH_RESTORE = 0x9a,
    REMUDA_OWNER_TRANSFER = 0x9b,
    REMUDA_COMPACT_ORDER = 0x9c,
    REMUDA_COMPACT_STATE = 0x9d,
    REMUDA_ACCESS_JOIN = 0xa0,
    REMUDA_ACCESS_JOINED = 0xa1,
    REMUDA_ACCESS_INVITE = 0xa2,
    REMUDA_ACCESS_REVOKE = 0xa3,
    REMUDA_ACCESS_QUERY = 0xa4,
    REMUDA_ACCESS_ENTRY = 0xa5,
    REMUDA_ACCESS_PULL = 0xa6,
    REMUDA_ACCESS_UPDATE = 0xa7,
    REMUDA_KEY_REQUEST = 0xa8,
    REMUDA_KEY_OFFER = 0xa9,
    REMUDA_CLUSTER_SECURE = 0xaa,
    REMUDA_ACCESS_TOKEN = 0xab,
    REMUDA_TOKEN_QUERY = 0xac,
    REMUDA_ACCESS_VOUCH = 0xad,
    REMUDA_OWNER_SET = 0xb0,
    REMUDA_OWNER_QUERY = 0xb1,
    REMUDA_OWNER_ENTRY = 0xb2,
    REMUDA_OWNER_BYTES = 0xb3,
    REMUDA_JOB_RANK = 0xb4,
    REMUDA_OWNER_SHARES = 0xb5,
    REMUDA_BACKUP_QUERY = 0xb8,
    REMUDA_BACKUP_PIECE = 0xb9,
    REMUDA_MEMBER_QUERY = 0xba,
    REMUDA_MEMBER_ENTRY = 0xbb,
    REMUDA_MEMBER_REMOVE = 0xbc,
    REMUDA_BACKUP_HOLD = 0xbd,
    REMUDA_NODE_DRAIN = 0xc0,
    REMUDA_HEARD_QUERY = 0xc1,
    REMUDA_HEARD_LIST = 0xc2,
    REMUDA_NODE_CHECK = 0xc3,
    REMUDA_NODE_CHECKED = 0xc4,
    REMUDA_DRAIN_NOTICE = 0xc5,
    REMUDA_JOB_SEARCH = 0xc8,
    REMUDA_JOBS_FOUND = 0xc9,
    REMUDA_TASK_MAP_QUERY = 0xca,
    REMUDA_TASK_MAP = 0xcb,
    REMUDA_FAILURE_QUERY = 0xcc,
    REMUDA_FAILURE_LIST = 0xcd,
    REMUDA_EVENT_QUERY = 0xd0,
    REMUDA_EVENT_LIST = 0xd1,
    REMUDA_EVENT_ENTRY = 0xd2,
    REMUDA_TOTALS_QUERY = 0xd3,
    REMUDA_TOTALS = 0xd4,
    REMUDA_LOG_QUERY = 0xd5,
    REMUDA_LOG_LINES = 0xd6,
    REMUDA_DEMAND_QUERY = 0xd8,
    REMUDA_DEMAND_LIST = 0xd9,
    REMUDA_DEMAND_ENTRY = 0xda,
    REMUDA_RELAY_ASK = 0xdb,
    REMUDA_RELAY_REPLY = 0xdc,
    REMUDA_RELAY_POLL = 0xdd,
    REMUDA_RELAY_QUESTION = 0xde,
    REMUDA_RELAY_ANSWER = 0xdf,
    REMUDA_SECRET_SET = 0xe0,
    REMUDA_SECRET_LIST = 0xe1,
    REMUDA_SECRET_QUERY = 0xe2,
    REMUDA_SECRET_ENTRY = 0xe3,
    REMUDA_WORKER_STOPPED = 0xe5,
    REMUDA_ROOM_CLAIM = 0xe6,
    REMUDA_ROOM_CLAIMED = 0xe7,
    REMUDA_KEEPER_QUERY = 0xe8,
    REMUDA_KEEPER_PIECE = 0xe9,
    REMUDA_LOSS_REPORT = 0xea,
    REMUDA_LOSS_GIVE_UP = 0xeb,
    REMUDA_LOSS_QUERY = 0xec,
    REMUDA_LOSS_STATE = 0xed,
    REMUDA_UPLOAD_HOLD = 0xee,
    REMUDA_UPLOAD_HELD = 0xef,
    REMUDA_PART_QUERY = 0xf0,
    REMUDA_PART_LIST = 0xf1,
    REMUDA_DETAIL_QUERY = 0xf2,
    REMUDA_JOB_DETAILS = 0xf3,
    REMUDA_JOB_LABEL = 0xf4,
    REMUDA_JOB_REUSE = 0xf5,
    REMUDA_RETRY_TASKS = 0xf6,
    REMUDA_TASK_CANCEL = 0xf7,
    REMUDA_JOB_TROUBLE = 0xf8,
    REMUDA_REUSE_SUBMIT = 0xf9,
    REMUDA_CHECKPOINT_SAVE = 0xfa,
    REMUDA_CHECKPOINT_QUERY = 0xfb,
    REMUDA_CHECKPOINT_LIST = 0xfc,
};

enum remuda_role {
    /* Submits jobs, stores and reads files. */
    REMUDA_ROLE_CLIENT = 0,
    /* Owns jobs, results, names, membership, leases. */
    REMUDA_ROLE_MASTER = 1,
    /* Dispatches tasks to workers. */
    REMUDA_ROLE_BALANCER = 2,
    /* Executes tasks. */
    REMUDA_ROLE_WORKER = 3,
    /* Stores blocks. */
    REMUDA_ROLE_STORAGE = 4,
    /* An HTTP front end that is a client of the cluster. */
    REMUDA_ROLE_GATEWAY = 5,
};

enum remuda_key_role {
    /* The key is not in the access list. */
    REMUDA_KEY_ROLE_UNKNOWN = 0,
    /* The key was revoked. */
    REMUDA_KEY_ROLE_REVOKED = 1,
    /* The key can only add another key. */
    REMUDA_KEY_ROLE_INVITATION = 2,
    /* A person, who reads everything and changes their own jobs and names. */
    REMUDA_KEY_ROLE_PERSON = 3,
    /* A person who changes everything. */
    REMUDA_KEY_ROLE_ADMIN = 4,
    /* A master. Its key also counts as an admin's. */
    REMUDA_KEY_ROLE_MASTER = 5,
    /* A balancer. */
    REMUDA_KEY_ROLE_BALANCER = 6,
    /* A worker for the tasks of everybody. */
    REMUDA_KEY_ROLE_WORKER = 7,
    /* A worker for the tasks of the person who started it. */
    REMUDA_KEY_ROLE_PERSONAL_WORKER = 8,
    /* A storage node. */
    REMUDA_KEY_ROLE_STORAGE = 9,
    /* A gateway, or a token that only reads. */
    REMUDA_KEY_ROLE_VIEWER = 10,
    /* A token that acts as its person. It never manages keys, and never counts as an admin. */
    REMUDA_KEY_ROLE_DEPUTY = 11,
};

enum remuda_event_kind {
    /* Events up to this ID were dropped. */
    REMUDA_EVENT_KIND_GAP = 0,
    /* A job was accepted. */
    REMUDA_EVENT_KIND_JOB_SUBMITTED = 1,
    /* A job is done, has failed or was cancelled. */
    REMUDA_EVENT_KIND_JOB_ENDED = 2,
    /* A node has started. */
    REMUDA_EVENT_KIND_NODE_JOINED = 3,
    /* The cluster has given up on a node that does not answer. */
    REMUDA_EVENT_KIND_NODE_SILENT = 4,
    /* A silent node answers again. */
    REMUDA_EVENT_KIND_NODE_RETURNED = 5,
    /* A node has left the roster by itself, or was silent for long. */
    REMUDA_EVENT_KIND_NODE_LEFT = 6,
    /* A master has become the leader, or an auxiliary the primary. */
    REMUDA_EVENT_KIND_TAKEOVER = 7,
    /* A job was cancelled. */
    REMUDA_EVENT_KIND_JOB_CANCELLED = 16,
    /* A job was put on hold. */
    REMUDA_EVENT_KIND_JOB_HELD = 17,
    /* A job was released. */
    REMUDA_EVENT_KIND_JOB_RELEASED = 18,
    /* The priority of a job was changed. */
    REMUDA_EVENT_KIND_PRIORITY_CHANGED = 19,
    /* A person has removed a finished job. */
    REMUDA_EVENT_KIND_JOB_FORGOTTEN = 20,
    /* A name was pointed at a file or folder. */
    REMUDA_EVENT_KIND_NAME_SET = 21,
    /* A name was removed. */
    REMUDA_EVENT_KIND_NAME_REMOVED = 22,
    /* A setting of the cluster was changed. */
    REMUDA_EVENT_KIND_SETTING_CHANGED = 23,
    /* A change of the ring, or a check of its nodes, was ordered. */
    REMUDA_EVENT_KIND_RING_CHANGED = 24,
    /* A worker was drained. */
    REMUDA_EVENT_KIND_NODE_DRAINED = 25,
    /* A worker was resumed. */
    REMUDA_EVENT_KIND_NODE_RESUMED = 26,
    /* A person has removed a node, or has asked to remove a master. */
    REMUDA_EVENT_KIND_NODE_REMOVED = 27,
    /* An invitation was made. */
    REMUDA_EVENT_KIND_INVITED = 28,
    /* A person, a node or a token got a key. */
    REMUDA_EVENT_KIND_KEY_ADDED = 29,
    /* A key or a person was revoked, or a token has expired. */
    REMUDA_EVENT_KIND_KEY_REVOKED = 30,
    /* The settings of a person were changed. */
    REMUDA_EVENT_KIND_PERSON_CHANGED = 31,
    /* The masters have refused a change for lack of a right, or at a limit. */
    REMUDA_EVENT_KIND_REFUSED = 32,
    /* The masters were restored from a backup. The events since that backup are lost. */
    REMUDA_EVENT_KIND_RESTORED = 33,
    /* A secret was set or removed. */
    REMUDA_EVENT_KIND_SECRET_CHANGED = 34,
    /* A check has found names or jobs whose data is lost or away. */
    REMUDA_EVENT_KIND_DATA_MISSING = 35,
    /* A check has found that no data is missing any more, unless it is given up. */
    REMUDA_EVENT_KIND_DATA_WHOLE = 36,
    /* An admin has given up lost data. */
    REMUDA_EVENT_KIND_LOSS_GIVEN_UP = 37,
    /* Register shards went on without most of their replicas. */
    REMUDA_EVENT_KIND_REGISTERS_RESET = 38,
};

enum remuda_error_code {
    /* Too many requests are in flight or queued; wait for the time given in the reply. */
    REMUDA_ERROR_CODE_BUSY = 1,
    /* The masters currently have no leader, or this master does not know the leader. */
    REMUDA_ERROR_CODE_NO_LEADER = 2,
    /* The request may or may not have taken effect; repeat it under the same request id. */
    REMUDA_ERROR_CODE_OUTCOME_UNKNOWN = 3,
    /* The node cannot serve the request now: some candidates did not reply, its lease expired,
     * or it is starting. */
    REMUDA_ERROR_CODE_UNAVAILABLE = 4,
    /* The request uses an outdated ring version; fetch the ring again. */
    REMUDA_ERROR_CODE_STALE_RING = 5,
    /* The disk does not have enough free space. */
    REMUDA_ERROR_CODE_DISK_FULL = 6,
    /* This node has no session with the sender, or lost it in a restart; send `hello` again. */
    REMUDA_ERROR_CODE_HELLO_FIRST = 8,
    /* This master is not the leader; ask the master that the reply names. */
    REMUDA_ERROR_CODE_NOT_LEADER = 9,
    /* The node cannot decode the record. */
    REMUDA_ERROR_CODE_MALFORMED = 100,
    /* The node does not know this message type, or its tier does not handle it. */
    REMUDA_ERROR_CODE_UNKNOWN_TYPE = 101,
    /* The peer speaks another version of the protocol. */
    REMUDA_ERROR_CODE_OTHER_VERSION = 102,
    /* The peer belongs to another cluster. */
    REMUDA_ERROR_CODE_OTHER_CLUSTER = 103,
    /* A length, count or size exceeds its limit. */
    REMUDA_ERROR_CODE_TOO_LARGE = 104,
    /* The requested object does not exist. */
    REMUDA_ERROR_CODE_NOT_FOUND = 105,
    /* The job's UUID belongs to a job with different content. */
    REMUDA_ERROR_CODE_JOB_DIFFERS = 106,
    /* The job was forgotten after its retention time. */
    REMUDA_ERROR_CODE_FORGOTTEN = 107,
    /* The request carries an epoch older than the newest one seen. */
    REMUDA_ERROR_CODE_OLD_EPOCH = 108,
    /* The request is older than the replies that the masters remember for this client; check the
     * state before repeating it. */
    REMUDA_ERROR_CODE_TOO_OLD = 109,
    /* A value in the request is invalid. */
    REMUDA_ERROR_CODE_INVALID = 110,
    /* The bytes do not match their digest. */
    REMUDA_ERROR_CODE_WRONG_DIGEST = 111,
    /* The sender may not make this request. */
    REMUDA_ERROR_CODE_NOT_ALLOWED = 112,
    /* A file that the request refers to may have been deleted since it was stored; store it
     * again. */
    REMUDA_ERROR_CODE_LAPSED = 113,
    /* Another process with the sender's node UUID still answers. */
    REMUDA_ERROR_CODE_NAMESAKE = 114,
    /* The sender's data folder is older than the masters remember it. */
    REMUDA_ERROR_CODE_OUTDATED = 115,
    /* The job or the name is private to another person. */
    REMUDA_ERROR_CODE_PRIVATE = 116,
};

enum remuda_task_state {
    /* Waits for a slot. */
    REMUDA_TASK_STATE_QUEUED = 0,
    /* A worker is executing the task. */
    REMUDA_TASK_STATE_RUNNING = 1,
    /* Ended with exit code 0; final. */
    REMUDA_TASK_STATE_DONE = 2,
    /* Ended unsuccessfully; counts against `--retries`. */
    REMUDA_TASK_STATE_FAILED = 3,
    /* The worker died while running the task; counts against `--max-crashes`. */
    REMUDA_TASK_STATE_CRASHED = 4,
    /* The worker was cut off or shut down while the task ran; not the task's fault. */
    REMUDA_TASK_STATE_LOST = 5,
    /* Returned before it started; does not count against any limit. */
    REMUDA_TASK_STATE_RETURNED = 6,
    /* Its job was cancelled before it ended. */
    REMUDA_TASK_STATE_CANCELLED = 7,
};

enum remuda_job_state {
    /* No task has an outcome or is known to have started. */
    REMUDA_JOB_STATE_QUEUED = 0,
    /* At least one task was dispatched. */
    REMUDA_JOB_STATE_RUNNING = 1,
    /* Every task is done. */
    REMUDA_JOB_STATE_DONE = 2,
    /* Every task has an outcome and at least one failed, or too many failed. */
    REMUDA_JOB_STATE_FAILED = 3,
    /* Cancelled before every task had an outcome. */
    REMUDA_JOB_STATE_CANCELLED = 4,
};

enum remuda_cause {
    /* The program ended by itself. */
    REMUDA_CAUSE_NONE = 0,
    /* The task reached its time limit, and its process group was killed. */
    REMUDA_CAUSE_TIME_LIMIT = 1,
    /* The task reached its memory limit, and its process group was killed. */
    REMUDA_CAUSE_MEMORY_LIMIT = 2,
    /* The task was cancelled. */
    REMUDA_CAUSE_CANCELLED = 3,
    /* The program could not be started. */
    REMUDA_CAUSE_NOT_STARTED = 4,
    /* An input could not be read (the mount or storage failed). */
    REMUDA_CAUSE_INPUT_FAILED = 5,
    /* The worker was shut down. */
    REMUDA_CAUSE_SHUTDOWN = 6,
    /* The worker was unresponsive for too long. */
    REMUDA_CAUSE_CUT_OFF = 7,
    /* The outputs could not be collected. */
    REMUDA_CAUSE_OUTPUT_FAILED = 8,
    /* The task was ended by a signal that Remuda did not send. */
    REMUDA_CAUSE_SIGNAL = 9,
    /* The task reached its process limit, and all its processes were killed. */
    REMUDA_CAUSE_PROCESS_LIMIT = 10,
    /* The task failed, or was not started, while its worker's disk was full. */
    REMUDA_CAUSE_DISK_FULL = 11,
};

enum remuda_program_kind {
    /* A script with a shebang line, or an executable, as in the given form. */
    REMUDA_PROGRAM_KIND_INLINE = 0,
    /* Empty: the description names the program. */
    REMUDA_PROGRAM_KIND_DESCRIBED = 1,
};

enum remuda_output_kind {
    /* Standard output. */
    REMUDA_OUTPUT_KIND_STDOUT = 1,
    /* Standard error. */
    REMUDA_OUTPUT_KIND_STDERR = 2,
    /* A file in the task's output folder. */
    REMUDA_OUTPUT_KIND_FILE = 3,
    /* A symbolic link in the output folder. */
    REMUDA_OUTPUT_KIND_LINK = 4,
    /* An empty folder in the output folder. */
    REMUDA_OUTPUT_KIND_FOLDER = 5,
};

enum remuda_verdict {
    /* The range was recorded, or had already finished in another way; no further action is
     * needed. */
    REMUDA_VERDICT_FINAL = 0,
    /* The range is unfinished and returns to the queue for a new attempt. */
    REMUDA_VERDICT_AGAIN = 1,
    /* Like `again`, and the new attempt gets the job's second size of memory. */
    REMUDA_VERDICT_LARGER = 2,
    /* Follows another verdict in `ranges_unfinished`: an attempt that the balancer has not named
     * was counted as lost, and may still be alive. */
    REMUDA_VERDICT_LOST_BEFORE = 3,
};

enum remuda_order {
    /* Keep the range and continue. */
    REMUDA_ORDER_KEEP = 0,
    /* Kill the range's tasks and discard it: it was cancelled, finished elsewhere or superseded. */
    REMUDA_ORDER_KILL = 1,
    /* Report no failure of the range's tasks for 5 s: an older attempt may still succeed. */
    REMUDA_ORDER_WAIT = 2,
    /* Stop the range's task as at a cancellation, and return it. Also return all waiting tasks. */
    REMUDA_ORDER_REQUEUE = 3,
    /* The job's tasks have a time limit of `first_task` microseconds. It may differ from the
     * dispatch's. */
    REMUDA_ORDER_TIME_LIMIT = 4,
};

enum remuda_feed_kind {
    /* A range of a job's tasks is granted to the group. */
    REMUDA_FEED_KIND_GRANT = 0,
    /* A job reached a final state; its tasks are neither dispatched nor kept. */
    REMUDA_FEED_KIND_JOB_ENDED = 1,
    /* A job's priority or time limit changed, or the job was held or released. */
    REMUDA_FEED_KIND_JOB_CHANGED = 2,
    /* The weights or ranks changed; `job_offset` leads to an `owner_shares` record. */
    REMUDA_FEED_KIND_SHARES = 3,
    /* A range of a job's tasks was cancelled. */
    REMUDA_FEED_KIND_TASKS_CANCELLED = 4,
    /* A job's tasks in place may meet cancelled ones that are on a silent worker. */
    REMUDA_FEED_KIND_MAY_OVERLAP = 5,
};

enum remuda_job_change_kind {
    /* Stop dispatching the job's tasks. Running tasks continue. */
    REMUDA_JOB_CHANGE_KIND_HOLD = 0,
    /* Resume dispatching the job's tasks. */
    REMUDA_JOB_CHANGE_KIND_RELEASE = 1,
    /* Set the job's priority. */
    REMUDA_JOB_CHANGE_KIND_PRIORITY = 2,
    /* Stop listing a job in a final state, and stop keeping its outputs. */
    REMUDA_JOB_CHANGE_KIND_FORGET = 3,
};

enum remuda_reason {
    /* The tasks have an outcome. */
    REMUDA_REASON_FINISHED = 0,
    /* The job was cancelled. */
    REMUDA_REASON_CANCELLED = 1,
    /* The job is held until it is released. */
    REMUDA_REASON_HELD = 2,
    /* The tasks are running; the number is the attempt. */
    REMUDA_REASON_RUNNING = 3,
    /* The tasks ended, and their outcome is being sent to the masters; the number is the
     * attempt. */
    REMUDA_REASON_REPORTING = 4,
    /* The tasks are queued on a worker; the number counts the tasks ahead of them there. */
    REMUDA_REASON_AT_WORKER = 5,
    /* The tasks wait for their inputs to arrive at a worker. */
    REMUDA_REASON_INPUTS = 6,
    /* No balancer is currently dispatching for the tasks' group; the number is the group. */
    REMUDA_REASON_NO_BALANCER = 7,
    /* The tasks will be granted when earlier tasks of the job have an outcome; the number is the
     * first such task. */
    REMUDA_REASON_NOT_GRANTED = 8,
    /* A new primary is waiting for the workers to report their tasks; the number is the
     * milliseconds left. */
    REMUDA_REASON_TAKING_OVER = 9,
    /* The balancer is waiting for the masters to report the tasks' outcome. */
    REMUDA_REASON_ASKED = 10,
    /* The balancer knows no worker. */
    REMUDA_REASON_NO_WORKER = 11,
    /* No worker is large enough; the number is the capacity of the largest worker in thousandths
     * of a CPU. */
    REMUDA_REASON_TOO_LARGE = 12,
    /* All slots are busy; the number counts the dispatched tasks. */
    REMUDA_REASON_SLOTS_BUSY = 13,
    /* Jobs that are ahead in the queue have waiting tasks; the number counts these tasks. */
    REMUDA_REASON_BEHIND = 14,
    /* Workers refuse tasks because their results are not yet stored or acknowledged; the number
     * counts these workers. */
    REMUDA_REASON_WORKERS_FULL = 15,
    /* Earlier attempts ended without an outcome; the number counts them. */
    REMUDA_REASON_RETRIED = 16,
    /* Nothing blocks the tasks; they are dispatched next. */
    REMUDA_REASON_NEXT = 17,
    /* No majority of the masters is available. */
    REMUDA_REASON_NO_LEADER = 18,
    /* The tasks' worker is on the machine that stores most of their input bytes. */
    REMUDA_REASON_NEAR_INPUTS = 19,
    /* Most of the tasks' input bytes are on machines that had no free slot. */
    REMUDA_REASON_FAR_FROM_INPUTS = 20,
    /* The job waits for the job whose UUID is the text; the number is the state of that job. */
    REMUDA_REASON_AFTER = 21,
    /* As many tasks run as `--at-most` allows; the number is the limit, the text its name. */
    REMUDA_REASON_AT_MOST = 22,
    /* No worker has enough time left; the number is the seconds that a task asks for. */
    REMUDA_REASON_NO_TIME = 23,
    /* No worker sees the folder of `--in-place`; the number counts the workers that tried. */
    REMUDA_REASON_NO_FOLDER = 24,
    /* The worker gets none of the job's tasks; the text says why. */
    REMUDA_REASON_AVOIDED = 25,
    /* The tasks have finished, and their outputs wait for storage that is away or full. */
    REMUDA_REASON_STORAGE = 26,
    /* The tasks have failed, and wait for `--retry-delay`; the number is the seconds until the
     * first may run. */
    REMUDA_REASON_RETRY_DELAY = 27,
    /* Cancelled tasks in place have not stopped yet; the text is the UUID of their job. */
    REMUDA_REASON_STOPPING = 28,
    /* The job is a step of a flow, and may get further tasks. */
    REMUDA_REASON_OPEN = 29,
};

enum remuda_block_kind {
    /* A piece of a file's content, or the whole of a small file. */
    REMUDA_BLOCK_KIND_CONTENT = 0,
    /* The manifest of a file of several blocks. */
    REMUDA_BLOCK_KIND_MANIFEST = 1,
};

enum remuda_ring_action {
    /* Add a node as a member, or change its weight or zone. */
    REMUDA_RING_ACTION_ADD = 0,
    /* Move a node's data to other nodes; the node no longer owns any partition. */
    REMUDA_RING_ACTION_DRAIN = 1,
    /* Stop waiting for a lost node, and restore its data from the other replicas. */
    REMUDA_RING_ACTION_REMOVE = 2,
    /* Make every node check now that all its blocks are on their owners. */
    REMUDA_RING_ACTION_REBALANCE = 3,
    /* Make every node verify the digests of all its blocks now. */
    REMUDA_RING_ACTION_SCRUB = 4,
    /* Delete unused blocks now. */
    REMUDA_RING_ACTION_SWEEP = 5,
    /* Make each machine a zone. */
    REMUDA_RING_ACTION_SPREAD = 6,
};

enum remuda_root_kind {
    /* A plain file, which refers only to its own blocks. */
    REMUDA_ROOT_KIND_FILE = 0,
    /* A tree, which refers to its files and folders. */
    REMUDA_ROOT_KIND_TREE = 1,
    /* A segment, which refers to the files that tasks wrote. */
    REMUDA_ROOT_KIND_SEGMENT = 2,
    /* A job description, which refers to the job's files. */
    REMUDA_ROOT_KIND_DESCRIPTION = 3,
};

enum remuda_ring_state {
    /* Registered, but not a member. */
    REMUDA_RING_STATE_SPARE = 0,
    /* A member. */
    REMUDA_RING_STATE_MEMBER = 1,
    /* The node is moving its data to other nodes. */
    REMUDA_RING_STATE_DRAINING = 2,
    /* The node has moved all its data and may be stopped. */
    REMUDA_RING_STATE_DRAINED = 3,
    /* The node was removed; its remaining data does not count. */
    REMUDA_RING_STATE_REMOVED = 4,
};

enum remuda_ring_use {
    /* Registers use this version. */
    REMUDA_RING_USE_REGISTERS = 0,
    /* Some blocks may exist only on the nodes of this version's placement. */
    REMUDA_RING_USE_BLOCKS = 1,
    /* The blocks still placed by this version are on nodes that were removed for being
     * unresponsive. A block whose replicas may all be on such nodes is unavailable rather than
     * lost. */
    REMUDA_RING_USE_ABSENT = 2,
};

enum remuda_offer_state {
    /* The node refuses the block, because it would delete it in this round. */
    REMUDA_OFFER_STATE_REFUSED = 0,
    /* The node has the block durably, with a stamp and a replica count at least as high as the
     * offered ones. */
    REMUDA_OFFER_STATE_DURABLE = 1,
    /* The node lacks the block and expects the sender to send it now. */
    REMUDA_OFFER_STATE_WANTED = 2,
    /* The node lacks the block and expects it from another node; offer it again later. */
    REMUDA_OFFER_STATE_EXPECTED = 3,
};

/* Limits. */
#define REMUDA_BLOCK_BYTES UINT64_C(4194304) /* bytes of a file's blocks but the last */
#define REMUDA_FRAME_BYTES UINT64_C(67108864) /* largest frame */
#define REMUDA_FIXED_PART_BYTES UINT64_C(4096) /* largest fixed part of a record */
#define REMUDA_WHOLE_FILE_BYTES UINT64_C(33554432) /* largest answer to `file_request` */
#define REMUDA_DESCRIPTION_BYTES UINT64_C(4096) /* largest inline job description */
#define REMUDA_JOB_RECORD_BYTES UINT64_C(32768) /* largest `job_submit` record */
#define REMUDA_TASKS_PER_JOB UINT64_C(4294967296) /* tasks of a job */
#define REMUDA_INPUTS_PER_JOB UINT64_C(1024) /* input files of a job */
#define REMUDA_CLIENT_WINDOW UINT64_C(64) /* requests in flight, unless `hello_reply` differs */
#define REMUDA_NAME_BYTES UINT64_C(255) /* bytes of a name */
#define REMUDA_BLOCKS_PER_FILE UINT64_C(1048575) /* blocks of a file */
#define REMUDA_TREE_BYTES UINT64_C(268435456) /* largest tree file */
#define REMUDA_INLINE_FOLDER_BYTES UINT64_C(1048576) /* longer folders are tree files of their own */
#define REMUDA_TREE_DEPTH UINT64_C(256) /* folders inside each other */
#define REMUDA_LINK_TARGET_BYTES UINT64_C(4095) /* bytes of a symbolic link's target */

static_assert(sizeof(struct generic_message) == 25, "packed");
static_assert(sizeof(struct appended_tasks) == 73, "packed");
static_assert(sizeof(struct attempt_log) == 50, "packed");
static_assert(sizeof(struct attempt_range) == 41, "packed");
static_assert(sizeof(struct awaited_job) == 33, "packed");
static_assert(sizeof(struct cause_count) == 9, "packed");
static_assert(sizeof(struct checkpoint_entry) == 65, "packed");
static_assert(sizeof(struct explanation) == 45, "packed");
static_assert(sizeof(struct failed_task) == 8, "packed");
static_assert(sizeof(struct failure_count) == 17, "packed");
static_assert(sizeof(struct feed_item) == 62, "packed");
static_assert(sizeof(struct key_compare) == 16, "packed");
static_assert(sizeof(struct key_write) == 17, "packed");
static_assert(sizeof(struct lacking_replica) == 38, "packed");
static_assert(sizeof(struct map_cell) == 24, "packed");
static_assert(sizeof(struct minute_count) == 16, "packed");
static_assert(sizeof(struct near_range) == 32, "packed");
static_assert(sizeof(struct offered_block) == 30, "packed");
static_assert(sizeof(struct older_ring) == 17, "packed");
static_assert(sizeof(struct open_count) == 24, "packed");
static_assert(sizeof(struct page_entry) == 24, "packed");
static_assert(sizeof(struct part_entry) == 91, "packed");
static_assert(sizeof(struct permit) == 65, "packed");
static_assert(sizeof(struct register_entry) == 48, "packed");
static_assert(sizeof(struct register_move) == 20, "packed");
static_assert(sizeof(struct register_run) == 12, "packed");
static_assert(sizeof(struct resource_amount) == 12, "packed");
static_assert(sizeof(struct reused_run) == 33, "packed");
static_assert(sizeof(struct ring_member) == 64, "packed");
static_assert(sizeof(struct ring_node) == 41, "packed");
static_assert(sizeof(struct segment_range) == 32, "packed");
static_assert(sizeof(struct share_item) == 20, "packed");
static_assert(sizeof(struct silent_worker) == 24, "packed");
static_assert(sizeof(struct stopping_tasks) == 42, "packed");
static_assert(sizeof(struct storage_counters) == 56, "packed");
static_assert(sizeof(struct storage_progress) == 160, "packed");
static_assert(sizeof(struct task_activity) == 44, "packed");
static_assert(sizeof(struct task_outcome) == 26, "packed");
static_assert(sizeof(struct task_range) == 16, "packed");
static_assert(sizeof(struct watched_job) == 40, "packed");
static_assert(sizeof(struct worker_request) == 57, "packed");
static_assert(sizeof(struct worker_request_extended) == 173, "packed");
static_assert(sizeof(struct worker_status) == 42, "packed");
static_assert(sizeof(struct worker_status_extended) == 155, "packed");
static_assert(sizeof(struct file_request) == 41, "packed");
static_assert(sizeof(struct file_request_extended) == 81, "packed");
static_assert(sizeof(struct file_response) == 49, "packed");
static_assert(sizeof(struct file_response_extended) == 89, "packed");
static_assert(sizeof(struct hello) == 163, "packed");
static_assert(sizeof(struct hello_reply) == 122, "packed");
static_assert(sizeof(struct error_reply) == 80, "packed");
static_assert(sizeof(struct ping) == 57, "packed");
static_assert(sizeof(struct pong) == 57, "packed");
static_assert(sizeof(struct job_submit) == 122, "packed");
static_assert(sizeof(struct job_accepted) == 81, "packed");
static_assert(sizeof(struct job_query) == 90, "packed");
static_assert(sizeof(struct job_status) == 203, "packed");
static_assert(sizeof(struct job_list) == 77, "packed");
static_assert(sizeof(struct list_end) == 81, "packed");
static_assert(sizeof(struct job_cancel) == 81, "packed");
static_assert(sizeof(struct task_query) == 93, "packed");
static_assert(sizeof(struct task_outcomes) == 97, "packed");
static_assert(sizeof(struct segment_query) == 97, "packed");
static_assert(sizeof(struct segment_list) == 97, "packed");
static_assert(sizeof(struct job_describe) == 90, "packed");
static_assert(sizeof(struct job_described) == 116, "packed");
static_assert(sizeof(struct job_change) == 86, "packed");
static_assert(sizeof(struct explain_query) == 89, "packed");
static_assert(sizeof(struct explain_reply) == 89, "packed");
static_assert(sizeof(struct key_transaction) == 97, "packed");
static_assert(sizeof(struct key_result) == 66, "packed");
static_assert(sizeof(struct key_range) == 86, "packed");
static_assert(sizeof(struct key_entry) == 90, "packed");
static_assert(sizeof(struct segment_merge) == 145, "packed");
static_assert(sizeof(struct segment_merged) == 66, "packed");
static_assert(sizeof(struct node_forget) == 89, "packed");
static_assert(sizeof(struct node_forgotten) == 65, "packed");
static_assert(sizeof(struct ring_change) == 96, "packed");
static_assert(sizeof(struct ring_changed) == 73, "packed");
static_assert(sizeof(struct ring_status_query) == 57, "packed");
static_assert(sizeof(struct ring_status) == 150, "packed");
static_assert(sizeof(struct sweep_mark) == 106, "packed");
static_assert(sizeof(struct sweep_marked) == 65, "packed");
static_assert(sizeof(struct node_register) == 154, "packed");
static_assert(sizeof(struct node_registered) == 109, "packed");
static_assert(sizeof(struct node_list) == 65, "packed");
static_assert(sizeof(struct node_entry) == 161, "packed");
static_assert(sizeof(struct ring_query) == 65, "packed");
static_assert(sizeof(struct ring_reply) == 133, "packed");
static_assert(sizeof(struct workers_silent) == 81, "packed");
static_assert(sizeof(struct lease_renew) == 143, "packed");
static_assert(sizeof(struct lease_reply) == 120, "packed");
static_assert(sizeof(struct feed_pull) == 105, "packed");
static_assert(sizeof(struct feed_batch) == 114, "packed");
static_assert(sizeof(struct ranges_lost) == 97, "packed");
static_assert(sizeof(struct ranges_unfinished) == 73, "packed");
static_assert(sizeof(struct worker_status_reply) == 93, "packed");
static_assert(sizeof(struct worker_heartbeat) == 197, "packed");
static_assert(sizeof(struct worker_heartbeat_reply) == 93, "packed");
static_assert(sizeof(struct task_free) == 82, "packed");
static_assert(sizeof(struct task_settled) == 73, "packed");
static_assert(sizeof(struct task_recall) == 73, "packed");
static_assert(sizeof(struct task_returned) == 73, "packed");
static_assert(sizeof(struct worker_segment) == 113, "packed");
static_assert(sizeof(struct activity_query) == 73, "packed");
static_assert(sizeof(struct activity_list) == 73, "packed");
static_assert(sizeof(struct output_pull) == 91, "packed");
static_assert(sizeof(struct output_chunk) == 106, "packed");
static_assert(sizeof(struct locality_query) == 105, "packed");
static_assert(sizeof(struct locality_reply) == 97, "packed");
static_assert(sizeof(struct worker_resources) == 65, "packed");
static_assert(sizeof(struct segment_copy) == 65, "packed");
static_assert(sizeof(struct storage_report) == 107, "packed");
static_assert(sizeof(struct storage_told) == 130, "packed");
static_assert(sizeof(struct register_activate) == 65, "packed");
static_assert(sizeof(struct register_activated) == 65, "packed");
static_assert(sizeof(struct done) == 65, "packed");
static_assert(sizeof(struct job_watch) == 82, "packed");
static_assert(sizeof(struct job_news) == 107, "packed");
static_assert(sizeof(struct jobs_read) == 105, "packed");
static_assert(sizeof(struct awaited_query) == 74, "packed");
static_assert(sizeof(struct awaited_list) == 73, "packed");
static_assert(sizeof(struct attempt_query) == 97, "packed");
static_assert(sizeof(struct attempt_list) == 73, "packed");
static_assert(sizeof(struct lock_take) == 90, "packed");
static_assert(sizeof(struct lock_release) == 89, "packed");
static_assert(sizeof(struct lock_renew) == 81, "packed");
static_assert(sizeof(struct lock_state) == 74, "packed");
static_assert(sizeof(struct block_put) == 117, "packed");
static_assert(sizeof(struct block_stored) == 98, "packed");
static_assert(sizeof(struct block_get) == 126, "packed");
static_assert(sizeof(struct block_content) == 98, "packed");
static_assert(sizeof(struct block_query) == 83, "packed");
static_assert(sizeof(struct block_presence) == 89, "packed");
static_assert(sizeof(struct storage_query) == 57, "packed");
static_assert(sizeof(struct storage_space) == 81, "packed");
static_assert(sizeof(struct block_offer) == 81, "packed");
static_assert(sizeof(struct block_offered) == 73, "packed");
static_assert(sizeof(struct block_place) == 89, "packed");
static_assert(sizeof(struct lacking_query) == 57, "packed");
static_assert(sizeof(struct lacking_list) == 73, "packed");
static_assert(sizeof(struct block_receipt) == 57, "packed");
static_assert(sizeof(struct block_referral) == 93, "packed");
static_assert(sizeof(struct block_range) == 97, "packed");
static_assert(sizeof(struct register_read) == 75, "packed");
static_assert(sizeof(struct register_value) == 113, "packed");
static_assert(sizeof(struct register_write) == 113, "packed");
static_assert(sizeof(struct register_written) == 73, "packed");
static_assert(sizeof(struct register_seal) == 77, "packed");
static_assert(sizeof(struct register_sealed) == 86, "packed");
static_assert(sizeof(struct register_copy) == 85, "packed");
static_assert(sizeof(struct register_copied) == 69, "packed");
static_assert(sizeof(struct task_append) == 113, "packed");
static_assert(sizeof(struct page_query) == 81, "packed");
static_assert(sizeof(struct page_list) == 81, "packed");
static_assert(sizeof(struct raft_message) == 85, "packed");
static_assert(sizeof(struct member_join) == 93, "packed");
static_assert(sizeof(struct member_joined) == 81, "packed");
static_assert(sizeof(struct running_counts) == 73, "packed");
static_assert(sizeof(struct files_pull) == 98, "packed");
static_assert(sizeof(struct files_chunk) == 89, "packed");
static_assert(sizeof(struct task_requeue) == 81, "packed");
static_assert(sizeof(struct right_query) == 113, "packed");
static_assert(sizeof(struct job_limit) == 89, "packed");
static_assert(sizeof(struct telemetry_status) == 74, "packed");
static_assert(sizeof(struct telemetry_alert) == 75, "packed");
static_assert(sizeof(struct telemetry_snapshot_request) == 57, "packed");
static_assert(sizeof(struct telemetry_snapshot) == 81, "packed");
static_assert(sizeof(struct trash_query) == 73, "packed");
static_assert(sizeof(struct trash_list) == 73, "packed");
static_assert(sizeof(struct trash_restore) == 81, "packed");
static_assert(sizeof(struct owner_transfer) == 81, "packed");
static_assert(sizeof(struct compact_order) == 58, "packed");
static_assert(sizeof(struct compact_state) == 58, "packed");
static_assert(sizeof(struct access_join) == 123, "packed");
static_assert(sizeof(struct access_joined) == 74, "packed");
static_assert(sizeof(struct access_invite) == 122, "packed");
static_assert(sizeof(struct access_revoke) == 105, "packed");
static_assert(sizeof(struct access_query) == 97, "packed");
static_assert(sizeof(struct access_entry) == 149, "packed");
static_assert(sizeof(struct access_pull) == 97, "packed");
static_assert(sizeof(struct access_update) == 81, "packed");
static_assert(sizeof(struct key_request) == 65, "packed");
static_assert(sizeof(struct key_offer) == 89, "packed");
static_assert(sizeof(struct cluster_secure) == 74, "packed");
static_assert(sizeof(struct access_token) == 114, "packed");
static_assert(sizeof(struct token_query) == 57, "packed");
static_assert(sizeof(struct access_vouch) == 73, "packed");
static_assert(sizeof(struct owner_set) == 103, "packed");
static_assert(sizeof(struct owner_query) == 65, "packed");
static_assert(sizeof(struct owner_entry) == 119, "packed");
static_assert(sizeof(struct owner_bytes) == 81, "packed");
static_assert(sizeof(struct job_rank) == 85, "packed");
static_assert(sizeof(struct owner_shares) == 74, "packed");
static_assert(sizeof(struct backup_query) == 73, "packed");
static_assert(sizeof(struct backup_piece) == 105, "packed");
static_assert(sizeof(struct member_query) == 65, "packed");
static_assert(sizeof(struct member_entry) == 91, "packed");
static_assert(sizeof(struct member_remove) == 73, "packed");
static_assert(sizeof(struct backup_hold) == 82, "packed");
static_assert(sizeof(struct node_drain) == 90, "packed");
static_assert(sizeof(struct heard_query) == 66, "packed");
static_assert(sizeof(struct heard_list) == 82, "packed");
static_assert(sizeof(struct node_check) == 105, "packed");
static_assert(sizeof(struct node_checked) == 73, "packed");
static_assert(sizeof(struct drain_notice) == 57, "packed");
static_assert(sizeof(struct job_search) == 97, "packed");
static_assert(sizeof(struct jobs_found) == 81, "packed");
static_assert(sizeof(struct task_map_query) == 101, "packed");
static_assert(sizeof(struct task_map) == 73, "packed");
static_assert(sizeof(struct failure_query) == 85, "packed");
static_assert(sizeof(struct failure_list) == 81, "packed");
static_assert(sizeof(struct event_query) == 110, "packed");
static_assert(sizeof(struct event_list) == 81, "packed");
static_assert(sizeof(struct event_entry) == 155, "packed");
static_assert(sizeof(struct totals_query) == 65, "packed");
static_assert(sizeof(struct totals) == 137, "packed");
static_assert(sizeof(struct log_query) == 57, "packed");
static_assert(sizeof(struct log_lines) == 65, "packed");
static_assert(sizeof(struct demand_query) == 73, "packed");
static_assert(sizeof(struct demand_list) == 81, "packed");
static_assert(sizeof(struct demand_entry) == 125, "packed");
static_assert(sizeof(struct relay_ask) == 81, "packed");
static_assert(sizeof(struct relay_reply) == 81, "packed");
static_assert(sizeof(struct relay_poll) == 65, "packed");
static_assert(sizeof(struct relay_question) == 81, "packed");
static_assert(sizeof(struct relay_answer) == 89, "packed");
static_assert(sizeof(struct secret_set) == 113, "packed");
static_assert(sizeof(struct secret_list) == 57, "packed");
static_assert(sizeof(struct secret_query) == 73, "packed");
static_assert(sizeof(struct secret_entry) == 90, "packed");
static_assert(sizeof(struct worker_stopped) == 81, "packed");
static_assert(sizeof(struct room_claim) == 81, "packed");
static_assert(sizeof(struct room_claimed) == 73, "packed");
static_assert(sizeof(struct keeper_query) == 73, "packed");
static_assert(sizeof(struct keeper_piece) == 82, "packed");
static_assert(sizeof(struct loss_report) == 114, "packed");
static_assert(sizeof(struct loss_give_up) == 89, "packed");
static_assert(sizeof(struct loss_query) == 65, "packed");
static_assert(sizeof(struct loss_state) == 136, "packed");
static_assert(sizeof(struct upload_hold) == 65, "packed");
static_assert(sizeof(struct upload_held) == 81, "packed");
static_assert(sizeof(struct part_query) == 73, "packed");
static_assert(sizeof(struct part_list) == 81, "packed");
static_assert(sizeof(struct detail_query) == 89, "packed");
static_assert(sizeof(struct job_details) == 113, "packed");
static_assert(sizeof(struct job_label) == 89, "packed");
static_assert(sizeof(struct job_reuse) == 90, "packed");
static_assert(sizeof(struct retry_tasks) == 89, "packed");
static_assert(sizeof(struct task_cancel) == 89, "packed");
static_assert(sizeof(struct job_trouble) == 89, "packed");
static_assert(sizeof(struct reuse_submit) == 89, "packed");
static_assert(sizeof(struct checkpoint_save) == 161, "packed");
static_assert(sizeof(struct checkpoint_query) == 105, "packed");
static_assert(sizeof(struct checkpoint_list) == 73, "packed");

#endif
