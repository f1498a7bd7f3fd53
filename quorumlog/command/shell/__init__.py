"""The input side of every command: options, help and completion, connections and profiles."""
