/** Implements `muster bundle make`. */

import { dirname, resolve } from 'node:path'
import type { Command } from 'commander'
import { type Context, collectValues, type JsonOption, withJson } from '../../../cli/framework/context.ts'
import { EXIT, UsageError } from '../../../cli/framework/errors.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { RELEASE_ARCHITECTURES } from '../../../config/cluster/k3s.ts'
import { manualPath } from '../../../config/manual.ts'
import { buildOriginOptions, type NodeConfig, readConfig } from '../../../config.ts'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import type { ReleaseArchitecture } from '../../../core/kubernetes/k3s-release.ts'
import { withOfficialK3sRelease } from '../../../tools/system/k3s-release.ts'
import { makeBundle } from '../build/make.ts'
import { musterParts, type PackageSearch } from '../build/muster-packages.ts'
import {
  type BundlePart,
  chartParts,
  listArchitectures,
  parseOsImagePart,
  planBundleParts,
} from '../build/parts.ts'
import type { BundleManifest } from '../manifest.ts'
import { bundleBytes, bundleTable } from './bundle-text.ts'

interface Options extends JsonOption {
  readonly os?: readonly string[]
  readonly k3s?: true
  readonly arch?: readonly string[]
  readonly from?: readonly string[]
  readonly output?: string
}

const HELP = `
Pass the cluster's configuration file. The bundle contains the downloads that the file refers to: k3s or k0s
(distribution.version and distribution.download) or etcd (distribution.download), and container image archives
(distribution.images). If no download is configured, --k3s adds the official k3s release: distribution.version if set,
and otherwise muster’s default version.

The bundle also contains muster itself. The command uses the packages next to the configuration file or in a --from
directory, and otherwise the muster that is installed on this computer.

Add operating system images with --os, in the same formats as for \`muster upgrade\`: URL@sha256:DIGEST,
docker://REGISTRY/NAME:TAG, or a local file.

A bundle is a tar archive whose first entry is an index. Creating it needs free disk space of twice its size, and three
times the size of any docker:// images. If the command is interrupted, run it again to resume.

Exit codes: 0 success, 1 a required file or program is missing or the disk is full, 2 usage or configuration error. JSON output: {"file",
"bundle", "remarks"}.

Examples:
  muster bundle make my-cluster.yaml
  muster bundle make my-cluster.yaml --k3s --arch arm64
  muster bundle make my-cluster.yaml --arch amd64 --os docker://registry.example.org/shop/os:v2
  muster bundle make my-cluster.yaml --from ~/Downloads --output /media/stick/next.tar`

export function addBundleMake(bundle: Command, context: Context): void {
  withJson(bundle.command('make'))
    .argument('[config...]', 'files to read (default: $MUSTER_CONFIG, else the files that `muster up` reads)')
    .summary('download what a cluster needs into one file')
    .description('Downloads everything that air-gapped machines need into one bundle file.')
    .option('--k3s', 'include the official k3s release if the configuration specifies no download')
    .option('--os <image>', 'also include this OS image; can be repeated', collectValues)
    .option(
      '--arch <arch>',
      'include only this architecture, such as amd64; can be repeated (default: all in the configuration)',
      collectValues,
    )
    .option(
      '--from <folder>',
      'look for files in this folder before downloading; can be repeated',
      collectValues,
    )
    .option(
      '-o, --output <file>',
      'the file to write (default: named after network and version, in the current directory)',
    )
    .addHelpText('after', HELP)
    .action((files: string[], options: Options) => make(files, options, context))
}

async function make(files: readonly string[], options: Options, context: Context): Promise<void> {
  const { io, printNote, terminal, setExitCode } = context
  const config = readConfig({ files, env: io.env, flags: {}, isForOthers: true })
  const { network } = config.settings
  const origin = buildOriginOptions(config)
  const architectures = parseArchitectures(options)
  const interrupted = io.stopSignal()

  if (options.k3s && config.settings.cluster.distribution !== 'k3s') {
    throw new UsageError(
      `--k3s is only valid for k3s clusters, but distribution.kind is ${config.settings.cluster.distribution}`,
      'omit --k3s, and specify the release in distribution.download',
    )
  }

  const cluster = options.k3s
    ? await withOfficialK3sRelease(
        config.settings.cluster,
        architectures,
        config.origin.k3s.reveal(),
        origin,
        interrupted,
      )
    : config.settings.cluster
  const folders = [
    ...new Set([...(options.from ?? []), ...config.sources.map(dirname)].map((path) => resolve(path))),
  ]
  const { parts, remarks: warnings } = partsToBundle(cluster, config, options, {
    version: context.version,
    folders,
    binary: process.argv[1] ?? '',
  })
  for (const warning of warnings) printNote(warning)

  const distribution = { kind: cluster.distribution, version: cluster.k3s?.version ?? null }
  const output = resolve(options.output ?? fileName(network, distribution))
  const showProgress = createProgressPrinter(context)
  const bundle = await makeBundle(
    parts,
    { network, distribution },
    {
      output,
      folders,
      origin,
      registries: config.os.registries,
      signal: interrupted,
      now: io.now,
      onProgress: ({ name }, bytes, size) =>
        showProgress(`${name}: ${sizeText(bytes)}${size === null ? '' : ` of ${sizeText(size)}`}`),
      onPart: ({ name, arch }, size) => {
        showProgress('')
        printNote(`${name}${arch === null ? '' : ` for ${arch}`}: ${sizeText(size)}`)
      },
      onError: (_, { message, hint }) => {
        showProgress('')
        printNote(`${terminal.bad('missing:')} ${message}`)
        printNote(`  hint: ${hint}`)
      },
    },
  ).catch((error: unknown) => {
    if (interrupted.aborted) return null
    throw error
  })

  if (bundle === null) {
    showProgress('')
    printNote('interrupted: run the same command again to continue')
    return setExitCode(EXIT.failed)
  }

  if (options.json) return context.printJson({ file: output, bundle, remarks: warnings })
  context.print(bundleTable(bundle).join('\n'))
  context.print(`${sanitizeText(output)}: ${sizeText(bundleBytes(bundle))}`)
  if (bundleBytes(bundle) > FAT32_BYTES_MAX) {
    printNote('This file is too large for a USB stick with FAT32: format the stick with exFAT or ext4.')
  }
}

/** The largest bundle that fits on FAT32, which most new USB sticks use and which limits files to 4 GiB. */
const FAT32_BYTES_MAX = 4 * 1024 ** 3 - 1024 ** 2

const parseArchitectures = ({ arch = [] }: Options): ReleaseArchitecture[] =>
  [...new Set(arch)].map((arg) => {
    const architecture = RELEASE_ARCHITECTURES.find((candidate) => candidate === arg)
    if (architecture !== undefined) return architecture
    throw new UsageError(
      `unknown architecture --arch ${JSON.stringify(arg)}`,
      `use ${RELEASE_ARCHITECTURES.join(', ')}: x86_64 is amd64, and aarch64 is arm64`,
    )
  })

function partsToBundle(
  cluster: ClusterSettings,
  { etcd, manifests }: NodeConfig,
  { os = [], arch = [] }: Options,
  search: Omit<PackageSearch, 'architectures'>,
): { parts: BundlePart[]; remarks: readonly string[] } {
  const architectures = arch.length > 0 ? arch : listArchitectures(cluster, etcd)
  const configured = planBundleParts(cluster, etcd, arch)
  const charts = chartParts(manifests)
  const muster = musterParts({ ...search, architectures })
  const osImages = os.map((arg) => {
    const part = parseOsImagePart(arg, architectures)
    if (part !== null) return part
    throw new UsageError(
      `--os ${JSON.stringify(arg)} is not an image`,
      'use URL@sha256:DIGEST, docker://REGISTRY/NAME:TAG, or a file on this computer',
    )
  })

  const allParts = [...configured.parts, ...charts.parts, ...osImages, ...muster.parts]
  const duplicate = osImages.find((part) =>
    allParts.some((other) => other !== part && other.name === part.name),
  )
  if (duplicate !== undefined) {
    throw new UsageError(
      `two files in the bundle have the same name, ${duplicate.name}`,
      'rename one of the files, or put it into another bundle',
    )
  }

  if (allParts.length > 0) {
    return { parts: allParts, remarks: [...configured.warnings, ...charts.warnings, ...muster.remarks] }
  }
  throw new UsageError(
    'there is nothing to put into a bundle: the configuration lists no downloads, and --os was not specified',
    `add --k3s, or set version, download and images in the distribution section; see ${manualPath('config/offline.yaml')} for an example`,
  )
}

const fileName = (network: string, { kind, version }: BundleManifest['distribution']): string =>
  `${`${network}-${version ?? kind}`.replaceAll(/[^A-Za-z0-9._+-]/g, '_')}.tar`

function createProgressPrinter({ io }: Context): (text: string) => void {
  if (io.stderr.isTTY !== true) return () => undefined
  return (text) => void io.stderr.write(`\r\x1b[K${sanitizeText(text)}`)
}
