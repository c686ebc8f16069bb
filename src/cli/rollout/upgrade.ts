/** Implements `muster upgrade`, which rolls out an operating system image to all machines. */

import type { Command as CliCommand } from 'commander'
import { DEFAULT_ROLLOUT_POLICY } from '../../core/plan/os.ts'
import { COMMAND_HELP, withCommandOptions, withYesOption } from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { requireTerminalOrYes } from '../terminal/confirm.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { attachCloudConfigs, planUpgrade } from './plan-upgrade.ts'
import { resolveTarget } from './resolve-target.ts'
import { DOWNTIME_HELP } from './rollout-commands.ts'
import { dryRunUpgrade, startUpgrade, waitUntilUpgraded } from './start-upgrade.ts'
import {
  DEADLINE_HELP,
  MAX_UNAVAILABLE_HELP,
  parseVersionName,
  parseWholeNumber,
  RETRY_HELP,
  type UpgradeOptions,
  WINDOW_HELP,
} from './upgrade-options.ts'
import { upgradeOrderLines } from './upgrade-order.ts'
import { type WaitOptions, withWaitOptions } from './wait.ts'

interface UpgradeCommandOptions extends UpgradeOptions, WaitOptions {
  readonly dryRun?: true
}

const HELP = `
IMAGE has one of five forms.

[ARCH=]PATH is a file on this computer, which also works with --cluster. It can be a disk image from \`muster image
build\`, a \`docker save\` archive, or a file system image that contains a kernel and initrd. The last two may be
compressed with gzip or zstd. From a disk image, muster uploads only the operating system and never the token;
--with-config adds the machine settings of the cloud-config. The file is uploaded to one machine, which distributes it.
An interrupted upload resumes, even if you rerun the command up to a day later.

docker://REGISTRY/NAME:TAG or oci:… is a container image. The daemon resolves the tag, converts the image to a file
system image, and distributes it. Use --arch to include other architectures, and os.registries to configure credentials
and mirrors. You can also name a path on the daemon's machine: an archive (ocifile:PATH), an OCI layout
(ocidir:PATH[:TAG]), a directory (dir:PATH) or a file (file:PATH).

[ARCH=]URL@sha256:DIGEST is a downloadable file system image that contains a kernel and initrd:
  https://files.example.org/os-v2.img@sha256:9f86d0…  or  arm64=https://…@sha256:60303a…
ARCH is an architecture such as amd64 or arm64. Without it, the image applies to every machine. The image is downloaded
once and then shared between the machines.

bundle:NAME is an image that \`muster bundle load\` has stored on the daemon's machine.

ref:WORDS is a reference for the operating system's own update tool, which downloads the update on each machine:
  ref:dup                          MicroOS, SLE Micro (or up, patch)
  ref:debian:stable/amd64          OSTree: REMOTE:BRANCH, optionally with @COMMIT
  ref:fedora:fedora/41/x86_64/iot  rpm-ostree: also a version or a commit
  ref:pc-kernel=1234               Ubuntu Core: a snap and its revision
  ref:4081.2.0                     Flatcar; disables its automatic updates
  ref:v0.21.5-k3s2r1               k3OS

If os.keys is set, each image file needs a minisign signature. muster does not verify cosign signatures. For a container
image that the operating system's own tool downloads (such as bootc or rpm-ostree), sign its digest:
  crane digest IMAGE >os.digest; minisign -S -m os.digest
For other container images, muster first creates the file system image and prints its path, so that you can sign it.

Before the first server reboots, it backs up the datastore. If that backup fails, the rollout halts.

Servers are upgraded one at a time with the leader last, and only while the other servers form a healthy majority.
Agents follow. If a machine is not healthy within --health-deadline, it boots its previous image and the rollout halts.
That image is then refused unless you add --retry. Repeating an upgrade that is under way or done changes nothing.
${COMMAND_HELP} "changed" says whether a rollout starts.
--dry-run uploads or converts the image, but does not start the rollout. It reports what would delay the upgrade, or why
it would be rejected (exit code 1). Its JSON output is {"order": [{"name", "role", "runs", "canary"}], "target",
"message", "changed"}. --with-config adds "config": [{"machines", "isKnown", "changes"}].

Examples:
  muster --cluster shop-12 upgrade shop-12.img --with-config
  muster upgrade https://files.example.org/os-v2.img@sha256:$SUM --named v2 --canary 1
  muster upgrade docker://registry.example.org/shop/os:v2 --arch amd64 arm64
  muster rollout status
  muster rollout rollback --why "the new kernel loses the NIC"`

export function addUpgrade(program: CliCommand, context: Context): void {
  withWaitOptions(withYesOption(withCommandOptions(program.command('upgrade'))))
    .helpGroup(HELP_GROUPS.upgrades)
    .summary('upgrade the operating system on all machines')
    .description('Upgrades the operating system of all machines that boot from images.')
    .argument('<image...>', 'a file, [ARCH=]URL@sha256:DIGEST, docker://REGISTRY/NAME:TAG, or ref:WORDS')
    .option('--named <version>', 'a name for the version', parseVersionName)
    .option('--signature <file...>', 'minisign signatures, in the order of the images')
    .option(
      '--arch <arch...>',
      'the architectures to convert a container image for (default: this machine’s)',
    )
    .option(
      '--canary <n>',
      'upgrade this many machines first, then pause until you resume the rollout',
      parseWholeNumber,
      DEFAULT_ROLLOUT_POLICY.canary,
    )
    .option(
      '--max-unavailable <n>',
      MAX_UNAVAILABLE_HELP,
      parseWholeNumber,
      DEFAULT_ROLLOUT_POLICY.maxUnavailable,
    )
    .option('--health-deadline <time>', DEADLINE_HELP, '10m')
    .option('--window <hours>', WINDOW_HELP)
    .option(
      '--with-config',
      'also apply the accounts, keys, time settings, files, commands and network settings from the disk image’s cloud-config',
    )
    .option('--retry', RETRY_HELP)
    .option('--accept-downtime', DOWNTIME_HELP)
    .option(
      '--dry-run',
      'check the image, and show the upgrade order and any blockers, without starting the rollout',
    )
    .addHelpText('after', HELP)
    .action((images: string[], options: UpgradeCommandOptions) => upgrade(images, options, context))
}

async function upgrade(
  args: readonly string[],
  options: UpgradeCommandOptions,
  context: Context,
): Promise<void> {
  const { planned, config } = await attachCloudConfigs(
    await planUpgrade(args, options, context),
    options,
    context,
  )
  const { order } = planned
  if (options.dryRun !== true && options.yes !== true) requireTerminalOrYes(context.io)

  // Validate the upgrade before uploading or converting the image, which can take minutes.
  if (planned.target.images.length === 0) await dryRunUpgrade(planned, options, context)
  const target = await resolveTarget(planned, options, context)
  const orderLines = upgradeOrderLines({ order, target })

  if (options.dryRun !== true) {
    const result = await startUpgrade({ ...planned, target }, orderLines.join('\n'), options, context)
    const { changed } = result
    if (options.wait) await waitUntilUpgraded({ ...planned, target }, changed, options, context)
    const message = options.wait ? `the machines run ${target.version ?? 'this image'}` : result.message
    return options.json === true
      ? context.printJson({ ok: true, message, changed })
      : context.print(sanitizeText(message))
  }

  const { message, changed } = await dryRunUpgrade({ ...planned, target }, options, context)
  if (options.json === true) context.printJson({ order, target, message, changed, config })
  else context.print([...(changed ? orderLines : []), sanitizeText(message)].join('\n'))
}
