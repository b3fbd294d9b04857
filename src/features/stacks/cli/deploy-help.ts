import type { Explanation } from '../../../cli/common/command.ts';

const HELP = `
The command checks the whole stack before it changes anything. Like
"weft service create", it pins each image to its digest, and waits until the
services have converged. Its last lines give the result of each changed or
failed service, and the exit code is 1 if any service has failed:
  verify: 2 services unchanged and converged
  verify: Service shop_api converged
  verify: Service shop_worker did not converge: REASON
  weft: 1 of 4 services failed: shop_worker

If the output goes to a pipe or a file, each service that has converged first
gets a block that ends with "verify: Service converged".

An unchanged job does not run again. If its last run has failed, the deployment
fails too, and names the command that repeats the job.
`;

const FILES = `
Services resolve each other by their names in the file. A service without
networks joins the network "default". The source of a bind mount must exist,
unless the mount has "bind: {create_host_path: true}".

Several files add up their ports and rules, unless a list has the tag
"!override". Keys without effect, such as "build", "depends_on",
"container_name" and fixed addresses, cause a warning with the reason.
`;

const CHECKS = `
The command checks the files and the external objects, and the leader tries all
changes in a dry run. An error stops the deployment before any change, and names
the file and the line. The errors of a service appear only once the objects that
it depends on are accepted.

A concurrent change can still fail a deployment. The command then removes the
stack if it has just created it.
`;

const DRY_RUN = `
--dry-run stops after the checks. It prints the objects to create, update and
remove, the changed fields of each service, and the leader's warnings.

The output omits the data of secrets and configs, and the values of environment
variables. Other text that could hold a password, such as commands, labels and
mounts, appears as "*** -> ***". Numbers and the names of objects and labels
stay readable. So does an image, unless it includes a variable with a name such
as TOKEN or DB_PASS.

Warnings and errors show "\${NAME}" in place of a variable's value of four or
more characters, also if they quote only a piece of the value.
`;

const VERSIONS = `
The data of a secret or config cannot change. A deployment therefore stores a
changed file as a new version, such as shop_password-2 and then shop_password-3,
and updates the services that use it. The path inside the tasks stays the same.
An unchanged file changes nothing, and data that an existing version has reuses
that version.

A version stays while a service, its rollback or a task needs it. A later
deployment removes the other versions, and "weft stack rm" removes all. An
object with a "name" of your choice keeps its first version, because other files
may refer to it. Services outside the stack keep their version, and the
deployment names them in a warning.

The leader compares the data of secrets. No name or label derives from the data.
The label "weft.version-of" has the name of the first version.
`;

export const DEPLOY_EXPLANATION: Explanation = {
  help: HELP,
  manual: {
    'Compose files': FILES,
    'Checks before a deployment': CHECKS,
    'Output of a dry run': DRY_RUN,
    'Changed secrets and configs': VERSIONS,
  },
};
