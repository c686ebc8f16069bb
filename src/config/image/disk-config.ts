/** Reads the configuration for a disk image (`muster image build` and `muster image make`). */
import { isAbsolute } from 'node:path'
import { type NodeConfig, readConfig, refuseWeakToken } from '../../config.ts'
import { outboundVariables } from '../../host/base/outbound/settings.ts'
import { CLUSTER_BLOCKS, type CloudConfig } from '../../host/os/kairos/other-provider.ts'
import { expandManifestEntry } from '../cluster/distribution.ts'
import { ConfigError, type ConfigIssue, NO_LOCATION } from '../config-error.ts'
import { KAIROS_BLOCKS } from '../kairos/kairos.ts'
import { hasLogin, type MachineReview, reviewMachineConfig } from '../machine/machine-config.ts'
import { checkUniqueAddresses } from '../machine/network.ts'
import { readConfigFile } from '../reading/config-files.ts'
import { ConfigDocument } from '../reading/document.ts'
import { extractManifests } from './disk-manifests.ts'
import { type FileReference, plainPasswordErrors, readSecretFiles } from './encrypted-files.ts'
import { extractRegistryFiles, isRegistryFile } from './registry-files.ts'

interface DiskConfig {
  readonly config: NodeConfig
  readonly text: string
  /** The `muster:` block and the Kairos blocks that configure the cluster. */
  readonly clusterBlocks: CloudConfig
  /** The top-level keys other than `muster:` and the Kairos blocks. */
  readonly otherTopKeys: readonly string[]
  /** Errors in the cloud-config's OS settings, such as unknown keys. They apply only to muster's own Debian image. */
  readonly machineErrors: readonly ConfigIssue[]
  /** The parsed machine settings, which netplan and cloud-init validate later. */
  readonly review: MachineReview
  readonly isEncrypted: boolean
  /** Whether the cloud-config lets anyone log in, with an SSH key or a password. */
  readonly hasLogin: boolean
  /** The files that the configuration refers to and that must exist on each machine. */
  readonly files: readonly string[]
  /** The paths of the Kubernetes manifest files that must exist on each machine. */
  readonly manifests: readonly string[]
  /** Validates the manifests read from the OS image. Throws on errors, and returns new warnings. */
  checkManifests(filesInImage: ReadonlyMap<string, Uint8Array>): NodeConfig['advice']
  /** The manifests, registry files and, with disk encryption, other local files for /oem, by relative path. */
  readonly oemFiles: ReadonlyMap<string, string>
}

/** Reads the cloud-config for a disk image, and rejects settings that several machines cannot share. */
export function readDiskConfig(
  path: string,
  isSingleMachine: boolean,
  env: Readonly<Record<string, string | undefined>>,
): DiskConfig {
  const errors: ConfigIssue[] = []
  const source = readConfigFile(path, false, errors)
  const document = source === null ? null : ConfigDocument.parse(source, ['muster'], errors)
  const referencedFiles = findFileReferences(document?.block('muster', errors), ['muster'])

  // Parses the configuration even if files that it refers to, such as manifests, are missing on the build host. Those
  // files may be inside the OS image, so they are checked once the image is unpacked.
  const readConfigWithFiles = (filesInImage: ReadonlyMap<string, Uint8Array>): NodeConfig =>
    readConfig({
      files: [path],
      env: outboundVariables(env),
      flags: {},
      isForOthers: true,
      inImage: filesInImage,
    })

  const config = readConfigWithFiles(new Map())
  refuseWeakToken(config)
  if (source === null || document === null) throw new ConfigError(errors)

  if (!document.isCloudConfig) errors.push(missingHeaderError(document.file))

  const review = reviewMachineConfig(document)
  const isEncrypted = review.config.disk_encryption !== undefined
  const { text, oemFiles, uncopiedFiles } = collectOemFiles(
    source.text,
    referencedFiles,
    config,
    review,
    errors,
  )
  checkUncopiedFiles(uncopiedFiles, document, errors)

  if (config.settings.expect === 1 && config.token.pin === null && !isSingleMachine) {
    const message =
      'is for one machine (`expect` is 1): each machine that boots from this disk would form its own cluster'
    const hint = `make a new token: \`muster token new --expect 3 --network ${config.settings.network}\`; if there will be only one machine, add --one-machine`
    errors.push({ ...document.locationOf(['muster', 'token']), message, hint })
  }
  if (errors.length > 0) throw new ConfigError(errors)

  const clusterBlockNames = ['muster', ...KAIROS_BLOCKS]
  const { config: machine, errors: machineErrors } = review
  if (machine.network !== undefined && !isSingleMachine) {
    checkUniqueAddresses(
      machine.network,
      config.settings.cluster.address ?? null,
      (keyPath, message, hint) => {
        machineErrors.push({ ...document.locationOf(['network', ...keyPath]), message, hint })
      },
    )
  }

  return {
    machineErrors: machineErrors.toSorted((a, b) => (a.line ?? 0) - (b.line ?? 0)),
    review,
    isEncrypted,
    hasLogin: hasLogin(machine),
    config,
    text,
    oemFiles,
    clusterBlocks: Object.fromEntries(CLUSTER_BLOCKS.map((key) => [key, document.block(key, [])])),
    otherTopKeys: document.topKeys().filter((key) => !clusterBlockNames.includes(key)),
    files: uncopiedFiles.map(({ file }) => file),
    manifests: uncopiedFiles.filter(({ keyPath }) => isManifest(keyPath)).map(({ file }) => file),
    checkManifests: (filesInImage) =>
      readConfigWithFiles(filesInImage).advice.filter(({ message }) =>
        config.advice.every((warning) => warning.message !== message),
      ),
  }
}

const missingHeaderError = (file: string): ConfigIssue => ({
  ...NO_LOCATION,
  file,
  line: 1,
  message: 'would be ignored by the machines: none of its first ten lines is #cloud-config',
  hint: 'add #cloud-config as the first line of the file',
})

interface CollectedFiles extends Pick<DiskConfig, 'text' | 'oemFiles'> {
  /** The references to files that are not copied into /oem. */
  readonly uncopiedFiles: readonly FileReference[]
}

/** Collects the local files that go into /oem, and rewrites their paths in the text of the cloud-config. */
function collectOemFiles(
  originalText: string,
  referencedFiles: readonly FileReference[],
  config: NodeConfig,
  review: MachineReview,
  errors: ConfigIssue[],
): CollectedFiles {
  const registryFiles = extractRegistryFiles(originalText, referencedFiles, config.os.registries)
  const manifests = extractManifests(registryFiles.text, config.manifests)

  // A manifest's key path is muster.distribution.manifests.INDEX, so `keyPath[3]` is its position in the list.
  const isCopiedManifest = ({ keyPath }: FileReference): boolean =>
    isManifest(keyPath) && manifests.copiedIndexes.some((index) => index === keyPath[3])

  const remainingFiles = referencedFiles.filter(
    (reference) => !registryFiles.copiedReferences.includes(reference) && !isCopiedManifest(reference),
  )

  // With disk encryption, the other files go into /oem too, because the OS image is not encrypted.
  const isEncrypted = review.config.disk_encryption !== undefined
  const secretFiles = remainingFiles.filter(({ keyPath }) => isEncrypted && !isTokenFile(keyPath))
  const oemFiles = new Map([
    ...manifests.files,
    ...registryFiles.files,
    ...readSecretFiles(secretFiles, review, errors),
  ])
  if (isEncrypted) errors.push(...plainPasswordErrors(review))

  const uncopiedFiles = remainingFiles.filter(
    (reference) => !secretFiles.includes(reference) || isAbsolute(reference.file),
  )
  return { text: manifests.text, oemFiles, uncopiedFiles }
}

/** Rejects the token file and all relative paths, because those files would be missing on the machines. */
function checkUncopiedFiles(
  uncopiedFiles: readonly FileReference[],
  document: ConfigDocument,
  errors: ConfigIssue[],
): void {
  for (const { keyPath, file } of uncopiedFiles) {
    if (!isTokenFile(keyPath) && isAbsolute(file)) continue
    errors.push({
      ...document.locationOf(keyPath),
      message:
        'this key refers to a local file that is not copied into the disk image, so the machines cannot read it',
      hint: hintForLocalFile(keyPath),
    })
  }
}

function hintForLocalFile(keyPath: readonly PropertyKey[]): string {
  if (isTokenFile(keyPath)) return 'replace token_file with the token itself: `token: muster1…`'
  if (isManifest(keyPath)) return 'write the entry out in the list itself, without a YAML alias'
  if (isRegistryFile(keyPath)) {
    return 'check that the file exists and has the password or certificate, and write its path without a YAML alias'
  }
  return 'put the file into the operating system, and write its absolute path there, such as /etc/muster/password'
}

const isTokenFile = (keyPath: readonly PropertyKey[]): boolean => keyPath.at(-1) === 'token_file'

const isManifest = (keyPath: readonly PropertyKey[]): boolean => keyPath[2] === 'manifests'

/** Finds all file references in a block: keys such as `password_file`, and the `file` of a manifest. */
export function findFileReferences(
  value: unknown,
  keyPath: readonly PropertyKey[],
  fileKey = /(^|_)file$/,
): readonly FileReference[] {
  if (typeof value !== 'object' || value === null) return []
  // Skip `env` and `labels`. Their keys are user-defined, so a key that ends in `_file` is not a file reference there.
  if (keyPath.at(-1) === 'env' || keyPath.at(-1) === 'labels') return []

  const keys = Array.isArray(value) ? [...value.keys()] : Object.keys(value)
  return keys.flatMap((key): readonly FileReference[] => {
    const child: unknown = Reflect.get(value, key)
    const expandedChild = keyPath.at(-1) === 'manifests' ? expandManifestEntry(child) : child
    const path = [...keyPath, key]
    if (typeof expandedChild === 'string' && fileKey.test(String(key))) {
      return [{ keyPath: path, file: expandedChild }]
    }
    return findFileReferences(expandedChild, path, fileKey)
  })
}
