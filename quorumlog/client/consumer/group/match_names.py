"""Child process that matches topic names against regexes: prints a blank line, then 1 or 0 per name."""

import json
import re
import signal
import sys

if __name__ == "__main__":
    given, names = json.load(sys.stdin)
    expressions = [re.compile(*each) for each in given]
    print(flush=True)
    for name in names:
        getattr(signal, "alarm", int)(10)  # the parent may be killed meanwhile
        print(int(any(each.fullmatch(name) for each in expressions)), flush=True)
