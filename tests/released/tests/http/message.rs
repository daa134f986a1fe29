//! Parses the HTTP messages of the samples and of replicas.

use std::io::{BufRead, BufReader, Read};

/// An HTTP/1.1 request or response.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) first_line: String,
    headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl Message {
    pub(crate) fn read(input: impl Read) -> Self {
        let mut input = BufReader::new(input);
        let mut lines = input.by_ref().lines().map(Result::unwrap);
        let first_line = lines.next().expect("the connection has a message");
        let parse = |line: String| {
            let (name, value) = line.split_once(':').unwrap();
            (name.to_ascii_lowercase(), value.trim().to_owned())
        };
        let headers = lines.take_while(|line| !line.is_empty()).map(parse).collect();
        let mut message = Self { first_line, headers, body: String::new() };
        let length = message.header("content-length").map_or(0, |length| length.parse().unwrap());
        input.take(length).read_to_string(&mut message.body).unwrap();
        message
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().find(|(candidate, _)| candidate == name)?;
        Some(value)
    }

    pub(crate) fn status(&self) -> &str {
        self.first_line.split(' ').nth(1).unwrap()
    }
}
