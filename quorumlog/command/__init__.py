"""The `quorumlog` CLI.

    entry.py        the script's entry point
    main.py         the table of commands, and the exit codes
    shell/          input: argument parsing, help, completion, connections and profiles
    terminal/       output: tables, JSON and YAML on stdout; progress and errors on stderr

Every other module is a command. A large command is a package, whose command.py declares the options.

A command's module is imported only when it runs, completes or shows its help. Everything except click is
imported only when it runs, because containers call `quorumlog health` every few seconds. `quorumlog serve`
starts a node as another process, so the CLI imports nothing from the node.
"""
