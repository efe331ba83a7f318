"""Run the command line as `python -m concur.cli`, without the installed script."""

from concur.cli import main

if __name__ == "__main__":
    main()
