//! Messages by which the leader passes questions about files from workers to `remuda run`, and its answers back.

use crate::macros::message;
use crate::wire::WireUuid;

message! {
    /// Asks the client that serves a job's files. The leader replies when it has the answer, or
    /// after two seconds without one.
    RelayAsk {
        /// The job.
        job_uuid: WireUuid,
        /// Bytes of `question`.
        question_length: u64,
    }
    parts {
        /// The question. Without one, the leader replies at once.
        question: [u8; "bytes"] by question_length,
    }
}

message! {
    /// Answers `relay_ask`.
    RelayReply {
        /// Microseconds for which the leader has not heard from the client.
        absent_us: u64,
        /// The master's applied index.
        index: u64,
        /// Bytes of `answer`.
        answer_length: u64,
    }
    parts {
        /// The client's answer; empty if the worker must ask again.
        answer: [u8; "bytes"] by answer_length,
    }
}

message! {
    /// Waits up to two seconds for questions about the sender's own jobs. It ends the sender's
    /// earlier poll.
    RelayPoll {
        /// Number of `jobs`.
        job_count: u64,
    }
    parts {
        /// The jobs whose files the sender serves.
        jobs: [WireUuid; "uuid"] by job_count,
    }
}

message! {
    /// A question of a worker. Answers `relay_poll`.
    RelayQuestion {
        /// The job.
        job_uuid: WireUuid,
        /// Bytes of `question`.
        question_length: u64,
    }
    parts {
        /// The question.
        question: [u8; "bytes"] by question_length,
    }
}

message! {
    /// Gives the answer to a `relay_question` to all workers that wait for it.
    RelayAnswer {
        /// The job.
        job_uuid: WireUuid,
        /// Bytes of `question`.
        question_length: u64,
        /// Bytes of `answer`.
        answer_length: u64,
    }
    parts {
        /// The question.
        question: [u8; "bytes"] by question_length,
        /// The answer.
        answer: [u8; "bytes"] by answer_length,
    }
}
