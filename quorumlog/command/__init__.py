"""The `quorumlog` command: the client for users of a shell.

    entry.py        the entry point of the script
    main.py         the table of commands, and the exit codes
    shell/          the input side: parser.py (groups, commands, help), connection.py (options, environment,
                    profiles), common_options.py, completions.py, confirmation.py, templates.py,
                    offset_range.py (the grammar of -o)
    terminal/       the output side: output.py (tables, JSON, YAML; the rest to stderr), progress.py,
                    wording.py and advice.py (errors in the words of the shell)

A small command is a file: topic.py, producer.py, health.py, verify.py, profile.py, completion.py,
accept_directory.py. A large one is a folder, and its command.py has the options:

    produce/        line_producer.py sends; lines.py, input_format.py and json_format.py parse    no I/O
    consume/        and tail; printer.py prints; record_format.py: the grammar of -f    no I/O
    group/          command.py: groups; offsets.py: where they go on
    cluster/        command.py: status; members.py: membership and leadership; config.py: settings
    top/            watcher.py asks the nodes; view.py: the content (no I/O); screen.py: its layout
    doctor/         evidence.py asks the nodes; checkup.py: conclusions    no I/O
    bench/          clients.py puts load on a cluster; load.py: its plan and figures (no I/O); histogram.py
    local/          trial.py tests a cluster on this machine
    dev/            supervisor.py runs a cluster in the background
    certs/          options for the authority in quorumlog.local

A command's module loads when the command runs, is completed or shows its help; anything beyond click loads
when the command runs, since containers call `quorumlog health` every few seconds. A node is another process
(`quorumlog serve`), and the command imports nothing of it.
"""
