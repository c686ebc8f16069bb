/** Implements `muster app apply`. */

import { type Command as CliCommand, Option } from 'commander'
import { COMMAND_HELP } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { retryIfOutdated } from '../../../cli/framework/outdated.ts'
import { normalizeManifestName } from '../../../config/cluster/manifests.ts'
import { resolveAppName } from './app-name.ts'
import { withAppOptions } from './app-options.ts'
import { parseAppSource, type SourceOptions } from './app-source.ts'
import { deploy } from './change-workflow.ts'
import { fetchInstalledApps } from './manifest-requests.ts'
import { parseNamespaceName } from './namespace.ts'
import { readApp } from './read-app.ts'
import type { DeployOptions } from './types.ts'

interface ApplyOptions extends DeployOptions, SourceOptions {
  readonly name?: string
}

/** Helm's options that this command lacks, with what to do instead. */
const UNSUPPORTED_HELM_OPTIONS: Readonly<Record<string, string>> = {
  'set set-string set-json set-file set-literal':
    'write the values into a file, such as `image: {tag: "1.5"}` for image.tag=1.5, and pass `--values FILE`',
  'install create-namespace': 'omit it: muster installs a missing release, and creates its namespace',
  'reuse-values reset-values': 'omit --values to keep the last values, or pass an empty file to reset them',
  'atomic rollback-on-failure': 'pass --wait, and run `muster app rollback NAME` if the command fails',
}

const HELP = `
A folder is read like \`kubectl apply -f\`, or like \`kubectl apply -k\` if it has a kustomization file.

A Helm chart is a .tgz archive, a folder with Chart.yaml, an oci:// URL, REPOSITORY/CHART, or a name with --repo.
k3s installs it with Helm.

The app is named after the file without its version, so shop-1.5.yaml updates the app "shop". Objects that are no longer
in the manifest are deleted together with their volumes. The command lists them, asks for confirmation, and backs up the
volumes first. Applying an unchanged manifest recreates any of its objects that were deleted.

If Kubernetes rejects the manifest, the command fails with the reason. \`muster status\` reports the problem until you
correct or remove the app.

Images passed with --image need no registry. They are kept for as long as a kept version or a pod needs them.
${COMMAND_HELP} The output also contains "name", "sha256", "changed", "added" and "deleted". The last two are lists of {"group",
"kind", "namespace", "name"}, or null if unknown. With --wait, "urls" lists the app's URLs.

Examples:
  muster app apply shop.yaml
  muster app apply ./paperless/ --namespace paperless --wait
  muster app apply ./pihole-2.31.0.tgz --values pihole.yaml --namespace dns
  muster app apply shop.yaml --image shop.tar
  muster app apply https://get.example/v1.5/install.yaml --name till`

export function addAppApply(app: CliCommand, context: Context): void {
  const command = withAppOptions(app.command('apply'))
  for (const [names, hint] of Object.entries(UNSUPPORTED_HELM_OPTIONS)) {
    for (const name of names.split(' ')) {
      command.addOption(new Option(`--${name} [value]`).hideHelp()).on(`option:${name}`, () => {
        throw new UsageError(`muster does not have Helm’s option --${name}`, hint)
      })
    }
  }

  command
    .argument('<source...>', 'files, folders, URLs, - for stdin, or one Helm chart')
    .option(
      '-n, --namespace <name>',
      'the namespace for objects that specify none; created if missing',
      parseNamespaceName,
    )
    .option('-R, --recursive', 'also read the manifests in subfolders')
    .option('--wait', 'wait until the app is ready, and print its URLs')
    .option('--name <name>', 'the name of the app (default: derived from the file name)')
    .option('--checksum <sha256>', 'the SHA-256 that the file must have; needed with http://')
    .option(
      '--image <file>',
      'a file from `docker save` to distribute to all machines; can be repeated',
      (path, earlierPaths: string[] = []) => [...earlierPaths, path],
    )
    .option(
      '-f, --values <file>',
      'the values of a Helm chart; can be repeated',
      (path, earlierPaths: string[] = []) => [...earlierPaths, path],
    )
    .option('--repo <url>', 'the Helm repository that has the chart')
    .option('--version <version>', 'the version of a chart in a repository or registry (default: the latest)')
    .option('--plain-http', 'allow a chart repository or registry without TLS')
    .option('--pull-in-cluster', 'let the cluster download the chart, instead of storing it in the app')
    .summary('add or update an app, and wait until Kubernetes has applied it')
    .description('Distributes a manifest to all servers, and waits until Kubernetes has applied it.')
    .addHelpText('after', HELP)
    .action((sources: string[], options: ApplyOptions) => apply(sources, options, context))
}

async function apply(args: readonly string[], options: ApplyOptions, context: Context): Promise<void> {
  const sources = args.map((arg) => parseAppSource(arg, options))
  const source = await readApp(sources, options, context)

  await retryIfOutdated(context, async () => {
    const apps = await fetchInstalledApps(options, context)
    const name =
      'text' in source
        ? resolveAppName(
            source.fileName,
            options.name,
            apps.map((app) => app.name),
          )
        : resolveAppName(null, options.name ?? normalizeManifestName(source.name), [])
    await deploy({ name, source, apps, isNameDerived: options.name === undefined }, options, context)
  })
}
