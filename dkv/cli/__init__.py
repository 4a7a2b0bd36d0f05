"""The command `dkv`: runs a cluster on this machine, and reads and writes keys from the shell.

Exit status: 0 success; 1 the key does not exist, or replicas differ; 2 wrong usage, or an argument
outside its limits; 3 failed: too few replicas can be reached, no answer in time, or busy; 4 the
outcome of the write is unknown; 5 any other error; 130 interrupted; 141 the reader of the output
has closed it. Errors are printed to standard error. Nothing was changed unless the status is 4 or
more.
"""

import click

import dkv
from dkv._commands import leading_connection_options
from dkv.cli import (
    backup,
    bench,
    cache,
    changes,
    compact,
    config,
    credentials,
    deploy,
    doctor,
    du,
    exports,
    files,
    imports,
    keys,
    ls,
    machines,
    new_config,
    restart,
    status,
    top,
    up,
    upgrade,
    users,
)
from dkv.cli.common import Commands
from dkv.cli.help import TASKS
from dkv.play import play_command, watch_command


@click.group(cls=Commands, tasks=TASKS, context_settings={"help_option_names": ["-h", "--help"]})
@leading_connection_options
@click.version_option(dkv.__version__, prog_name="dkv")
def main() -> None:
    """A replicated key-value store.

    \b
    Start with:  dkv up                    runs three nodes on this machine
                 dkv put greeting hello    in another terminal
                 dkv get greeting

    \b
    Exit status: 0 success
                 1 the key does not exist, replicas differ, or a check fails
                 2 wrong usage
                 3 failed: nodes unavailable, timeout or busy
                 4 the outcome of the write is unknown
                 5 any other error
    """


main.add_command(keys.put)
main.add_command(keys.get)
main.add_command(keys.delete)
main.add_command(keys.incr)
main.add_command(keys.time_to_live)
main.add_command(ls.ls_command)
main.add_command(du.du_command)
main.add_command(exports.export_command)
main.add_command(imports.import_command)
main.add_command(backup.backup_command)
main.add_command(backup.restore_command)
main.add_command(up.up)
main.add_command(up.down)
main.add_command(up.demo)
main.add_command(play_command)
main.add_command(bench.bench)
main.add_command(status.status)
main.add_command(doctor.doctor_command)
main.add_command(top.top_command)
main.add_command(status.verify)
main.add_command(watch_command)
main.add_command(status.ring)
main.add_command(status.dashboard)
main.add_command(status.alerts)
main.add_command(deploy.deploy_command)
main.add_command(deploy.attach_command)
main.add_command(deploy.renew_command)
main.add_command(users.user_command)
main.add_command(machines.machine_command)
main.add_command(config.config_command)
main.add_command(new_config.new_config)
main.add_command(credentials.certificates_command)
main.add_command(credentials.password_command)
main.add_command(files.files_command)
main.add_command(cache.cache_command)
main.add_command(compact.compact_command)
main.add_command(changes.plan_command)
main.add_command(changes.apply_command)
main.add_command(changes.cancel_command)
main.add_command(changes.declare_lost)
main.add_command(changes.recover_command)
main.add_command(restart.restart_command)
main.add_command(upgrade.upgrade_command)
