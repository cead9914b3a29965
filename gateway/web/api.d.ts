// Generated from the views, by `UPDATE_EXPECT=1 make test-rust TESTS=typescript`.
export type Accepted = {
  job: string;
  note_codes: Array<string>;
  note_kinds: Array<string>;
  notes: Array<string>;
  tasks: number;
};
export type AccessKey = {
  address: string | null;
  age_s: number;
  invited_by: string | null;
  key: string;
  left_s: number | null;
  name: string | null;
  node: string | null;
  node_name: string | null;
  role: KeyRole;
  state: KeyState;
};
export type Accounting = {
  job: string;
  summary: UsageSummary;
  tasks: Array<TaskUsage>;
};
export type Advice = {
  cause: Cause | null;
  flag: string;
  text: string;
};
export type Attempt = {
  ending: string;
  memory_limit_bytes: number | null;
  number: number;
};
export type Bar = {
  is_failed: boolean;
  start_unix_us: number;
  task: number;
  wall_us: number;
};
export type Cause = "time_limit" | "memory_limit" | "cancelled" | "not_started" | "input_failed" | "shutdown" | "cut_off" | "output_failed" | "signal" | "process_limit" | "disk_full";
export type Checkpoint = {
  address: string;
  age_us: number;
  size_bytes: number;
  task: number;
};
export type Code = "invalid" | "no_login" | "not_allowed" | "not_found" | "wrong_method" | "too_slow" | "not_ended" | "stuck" | "wrong_range" | "too_large" | "busy" | "unreachable" | "failed" | "outcome_unknown";
export type Description = {
  command: string;
  conda: string | null;
  cpus: number | null;
  image: string | null;
  inputs: Record<string, unknown>;
  is_private: boolean;
  is_python: boolean;
  memory_bytes: number | null;
  options: Settings;
  resources: Record<string, unknown>;
  retries: number;
  second_memory_bytes: number | null;
  time_limit_seconds: number | null;
};
export type Distribution = {
  bounds: Array<number>;
  counts: Array<number>;
  statistics: Statistics;
};
export type Entry = {
  bytes: number | null;
  file: string | null;
  is_cut?: boolean;
  kind: EntryKind;
  mode: number | null;
  name: string;
  target: string | null;
};
export type EntryKind = "file" | "folder" | "link" | "stdout" | "stderr";
export type Event = {
  actor: string | null;
  id: number;
  job: string | null;
  key: string | null;
  kind: EventKind;
  name: string | null;
  node: string | null;
  owner: string | null;
  state: JobState | null;
  text: string;
  unix_us: number;
};
export type EventKind = "gap" | "job_submitted" | "job_ended" | "node_joined" | "node_silent" | "node_returned" | "node_left" | "takeover" | "job_cancelled" | "job_held" | "job_released" | "priority_changed" | "job_forgotten" | "name_set" | "name_removed" | "setting_changed" | "ring_changed" | "node_drained" | "node_resumed" | "node_removed" | "invited" | "key_added" | "key_revoked" | "person_changed" | "refused" | "restored" | "secret_changed" | "unknown" | "data_missing" | "data_whole" | "loss_given_up" | "registers_reset";
export type Explanation = {
  job: string;
  pools: Array<Pool>;
  reasons: Array<Reason>;
  share: string | null;
  silent: Array<UnresponsiveNode>;
  state: string;
  task: number | null;
};
export type Extreme = {
  task: number;
  value: number;
};
export type FailureGroup = {
  cause: Cause | null;
  debug: string | null;
  exit_code: number;
  messages: Array<FailureMessage>;
  sampled: number;
  tasks: number;
  text: string;
  worker: string | null;
};
export type FailureMessage = {
  line: string | null;
  row: string | null;
  task: number;
  tasks: number;
  text: string;
};
export type Fault = {
  address: string;
  name: string;
  node: string;
  text: string;
};
export type FlowJob = {
  follows: Array<string>;
  needs: Array<string>;
  status: JobStatus;
};
export type FlowRow = {
  reason: string;
  row: string;
  step: string;
  task: string | null;
};
export type FlowStatus = {
  failed: Array<FlowRow>;
  flow: string;
  id: string;
  project: string;
  run: number;
  skipped: Array<FlowRow>;
  state: JobState;
  steps: Array<StepStatus>;
};
export type FoundTask = {
  error?: string;
  peak_memory_bytes: number | null;
  result: string;
  reused: boolean;
  row: string | null;
  state: TaskState;
  task: number;
  wall_us: number | null;
};
export type Health = {
  backup_age_s: number | null;
  files_backup_age_s: number | null;
  state: HealthState;
  tiers: Array<TierHealth>;
  warnings: Array<string>;
};
export type HealthState = "ok" | "degraded" | "down";
export type InputWay = "erofs" | "mounted" | "materialised";
export type JobState = "queued" | "running" | "done" | "failed" | "cancelled";
export type JobStatus = {
  after?: Array<string>;
  age_seconds: number;
  cancelled: number;
  command?: string;
  crashed_attempts: number;
  done: number;
  exit_code: number;
  failed: number;
  held: boolean;
  job: string;
  kept_seconds?: number;
  lost_attempts: number;
  name: string;
  note?: string;
  owner: string;
  priority: number;
  retries: Array<string>;
  retry_of: string | null;
  reused: number;
  run_seconds: number;
  running: number;
  seconds: number | null;
  segments: number;
  state: JobState;
  tasks: number;
};
export type KeyRole = "person" | "admin" | "master" | "balancer" | "worker" | "personal_worker" | "storage" | "viewer" | "deputy" | "unknown";
export type KeyState = "valid" | "revoked" | "invited" | "used" | "expired";
export type Lane = {
  bars: Array<Bar>;
  busy: Array<number>;
  worker: string;
  workers: number;
};
export type Login = {
  is_read_only: boolean;
  login: string;
  name: string;
};
export type Name = {
  bytes: number;
  file: string;
  kind: NameKind;
  name: string;
  owner: string;
  shared: boolean;
};
export type NameKind = "file" | "tree";
export type Node = {
  address: string;
  answers: boolean;
  busy_cpu_milli: number | null;
  busy_slots: number | null;
  cpus: number | null;
  drained: string | null;
  group: number;
  incarnation: number;
  inputs: InputWay | null;
  leads: boolean;
  machine: string | null;
  memory_bytes: number | null;
  name: string;
  node: string;
  resources: Record<string, unknown> | null;
  ring: RingState | null;
  slots: number;
  telemetry: string;
  tier: Tier;
  used_memory_bytes: number | null;
  zone: string;
};
export type Owner = {
  admin: boolean;
  bytes: number | null;
  jobs: number;
  max_bytes: number | null;
  max_jobs: number | null;
  name: string;
  running: number;
  share: number;
  system_user: string | null;
  weight: number;
};
export type Plan = {
  access: boolean;
  after: Array<string>;
  after_any: Array<string>;
  after_each: Array<string>;
  arguments: Array<string>;
  at_most: Record<string, unknown>;
  columns: Array<string> | null;
  conda: string | null;
  cpus: number;
  duplicate_after: number;
  environment: Record<string, unknown>;
  first_index: number | null;
  grace_seconds: number;
  held: boolean;
  image: string | null;
  in_place: string | null;
  inputs: Array<PlannedInput>;
  keep_scratch: boolean;
  max_crashes: number;
  max_fails: number | null;
  memory_bytes: number | null;
  name: string;
  note_codes: Array<string>;
  notes: Array<string>;
  numbers: string | null;
  only_changed: boolean;
  options: Settings;
  outputs: Array<string>;
  priority: number;
  program: string | null;
  program_from: ProgramOrigin | null;
  registers: Array<number>;
  resources: Record<string, unknown>;
  retries: number;
  secrets: Array<string>;
  stdin: string | null;
  step: number | null;
  tasks: number;
  tasks_to_run: Record<string, unknown> | null;
  time_limit_seconds: number | null;
  time_request_seconds: number | null;
  upload_bytes: number;
  upload_files: number;
  workdir: string | null;
  writable_inputs: boolean;
};
export type PlannedInput = {
  bytes: number | null;
  files: number | null;
  name: string;
  source: string;
};
export type Pool = {
  error: string | null;
  first_sizes?: Array<number>;
  max: number;
  name: string;
  owner: string;
  reported_unix_us: number;
  shared: boolean;
  size: string;
  starting: number;
  text: string;
  workers: number;
};
export type Problem = {
  code: Code;
  error: string;
  hint: string | null;
};
export type ProgramOrigin = "worker" | "upload" | "script";
export type Reason = {
  advice: string | null;
  first_task: number;
  node: string;
  number: number;
  reason: string;
  subject: string | null;
  subject_name: string | null;
  tasks: number;
  text: string;
  told_by: Tier;
  words: string;
};
export type Register = {
  hex: string | null;
  operation: number;
  register: number;
  sequence: number;
  text: string | null;
  writer: string;
  written: boolean;
};
export type Report = {
  advice: Array<Advice>;
  description: Description;
  failures: Array<FailureGroup>;
  notices: Array<string>;
  rows: Record<string, unknown>;
  status: JobStatus;
  usage: Usage;
};
export type Retried = {
  job: string;
  retry_of: string;
  tasks: number;
};
export type Ring = {
  missed_nodes: number;
  nodes: Array<RingNode>;
  oldest_version: number;
  partitions: number;
  pass_round: number;
  register_parts: number;
  replicas: number;
  scrub_round: number;
  sweep_round: number;
  sweep_target: number;
  text: Array<string>;
  version: number;
};
export type RingNode = {
  address: string;
  block_bytes: number;
  blocks: number;
  damaged: number;
  foreign: number;
  free_bytes: number;
  lacking: number;
  mended: number;
  moved: number;
  moved_bytes: number;
  name: string;
  node: string;
  pass_done: number;
  pass_round: number;
  pass_total: number;
  passed_version: number;
  removal_seconds: number | null;
  ring_version: number;
  scrub_done: number;
  scrub_round: number;
  scrub_total: number;
  silent_seconds: number | null;
  state: RingState;
  swept: number;
  swept_round: number;
  total_bytes: number;
  weight: number;
  zone: string;
};
export type RingState = "spare" | "member" | "draining" | "drained" | "removed";
export type RunningTask = {
  attempt: number;
  checkpoint: Checkpoint | null;
  memory_limit_bytes: number | null;
  progress: number | null;
  row: string | null;
  start_unix_us: number;
  task: number;
  text: string;
  worker: string;
  worker_name: string;
};
export type Secret = {
  age_s: number;
  name: string;
};
export type Settings = {
  access?: boolean;
  at_most?: number | Record<string, unknown> | null;
  autosave?: boolean;
  checkpoint?: number | string | null;
  cpus?: number | string | null;
  duplicate_after?: number | null;
  grace?: number | string | null;
  hold?: boolean;
  input_paths?: boolean;
  keep_scratch?: boolean;
  max_crashes?: number | null;
  max_fails?: number | null;
  mem?: number | string | null;
  only_changed?: boolean;
  outputs?: Array<string>;
  preemptible?: boolean;
  priority?: number | null;
  registers?: Array<number>;
  replicas?: number;
  resources?: Record<string, unknown>;
  retries?: number | null;
  retry_delay?: number | string | null;
  secrets?: Array<string>;
  time_limit?: number | string | null;
  time_request?: number | string | null;
  writable_inputs?: boolean;
};
export type SpaceUse = {
  bytes: number;
  is_incomplete: boolean;
  items: Array<SpaceUser>;
  owners: Array<SpaceUser>;
};
export type SpaceUser = {
  bytes: number;
  name: string;
  own_bytes: number;
  owner: string;
  source: string;
};
export type Statistics = {
  max: number;
  mean: number;
  p50: number;
  p95: number;
  sum: number;
};
export type StepStatus = {
  blocked: number;
  cancelled: number;
  command: string;
  done: number;
  failed: number;
  has_ended: boolean;
  is_dropped: boolean;
  jobs: Array<string>;
  name: string;
  needs: Array<string>;
  running: number;
  skipped: number;
  tasks: number | null;
};
export type Storage = {
  free_bytes: number;
  nodes: Array<StorageNode>;
  owners: Array<Owner>;
  replicas: number;
};
export type StorageNode = {
  address: string;
  answers: boolean;
  blocks: number | null;
  damaged: number | null;
  free_bytes: number | null;
  lacking: number | null;
  name: string;
  node: string;
  ring: RingState | null;
  total_bytes: number | null;
  used_bytes: number | null;
  zone: string;
};
export type Tail = {
  is_behind: boolean;
  offset: number;
  running_on: string | null;
  text: string;
};
export type Task = {
  attempts: Array<Attempt>;
  checkpoint: Checkpoint | null;
  debug: string;
  earlier_attempts: number;
  failure: string | null;
  index: string;
  line: string | null;
  output_count: number;
  outputs: Array<Entry>;
  reused: boolean;
  row: string | null;
  state: TaskState;
  task: number;
  used: Used | null;
  version: number;
};
export type TaskMap = {
  cell_tasks: number;
  done: Array<number>;
  failed: Array<number>;
  first_task: number;
  repeated: Array<number>;
  tasks: number;
};
export type TaskRun = {
  cause?: Cause;
  checkpoints?: Array<Checkpoint>;
  earlier_attempts: number;
  exit_code: number;
  failed_on?: Array<string>;
  first_task: number;
  rows?: Array<string>;
  state: TaskState;
  task_count: number;
  version: number;
};
export type TaskState = "queued" | "done" | "failed" | "cancelled";
export type TaskUsage = {
  attempt: number;
  attempts: number;
  cpu_us: number;
  exit_code: number;
  node: string;
  node_name: string;
  peak_memory_bytes: number;
  row: string | null;
  start_unix_us: number;
  state: TaskState;
  task: number;
  version: number;
  wall_us: number;
};
export type Ticket = {
  ticket: string;
};
export type Tier = "master" | "balancer" | "worker" | "storage" | "client";
export type TierHealth = {
  answering: number;
  faults: Array<Fault>;
  nodes: number;
  silent: Array<string>;
  silent_names: Array<string>;
  state: HealthState;
  text: string;
  tier: Tier;
};
export type Timeline = {
  bin_us: number;
  lanes: Array<Lane>;
  start_unix_us: number;
};
export type Totals = {
  done_by_minute: Array<number>;
  failed_by_minute: Array<number>;
  unfinished_jobs: number;
  unfinished_tasks: number;
};
export type Transfer = {
  file: string | null;
  notes: Array<string>;
};
export type UnresponsiveNode = {
  address: string;
  name: string;
  node: string;
  tier: Tier;
};
export type Uploaded = {
  bytes: number;
  source: string;
};
export type Usage = {
  cpu_milli: Distribution;
  is_complete: boolean;
  largest: Array<Extreme>;
  peak_memory_bytes: Distribution;
  slowest: Array<Extreme>;
  tasks: number;
  timeline: Timeline;
  wall_us: Distribution;
};
export type UsageSummary = {
  cpu_us: Statistics;
  peak_memory_bytes: Statistics;
  tasks: number;
  wall_us: Statistics;
  without_accounting: number;
};
export type Used = {
  cpu_us: number;
  memory_limit_bytes: number | null;
  peak_memory_bytes: number;
  start_unix_us: number;
  wall_us: number;
  worker: string;
};
export type Value = {
  hex: string;
  key: string;
  text: string | null;
  version: number;
};
