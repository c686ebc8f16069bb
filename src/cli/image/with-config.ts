/**
 * Builds the upload for `muster upgrade --with-config`: the OS image, followed by the OS settings from its
 * cloud-config.
 */
import { rm } from 'node:fs/promises'
import { resolve } from 'node:path'
import { unzipSync } from 'node:zlib'
import { ConfigError, type ConfigIssue } from '../../config/config-error.ts'
import {
  buildSettingsTrailer,
  EXPOSURE_HINT,
  privateFileExposureError,
  serializeCloudConfigKeys,
} from '../../config/machine/embedded-settings.ts'
import { type MachineConfig, readMachineFile } from '../../config/machine/machine-config.ts'
import { containsToken } from '../../config/reading/secrecy.ts'
import { readConfig } from '../../config.ts'
import { temporaryDirectory } from '../../host/base/files/temporary-directory.ts'
import { DiskError } from '../../tools/disk-images/errors.ts'
import { type ImageFile, supportsEmbeddedConfig } from '../../tools/disk-images/image-file.ts'
import { copyCloudConfig, readDiskImage } from '../../tools/pxe/disk-image.ts'
import type { FileToken } from '../framework/foreign-token.ts'

export interface ImageWithConfig extends ImageFile, FileToken {
  readonly config: MachineConfig
}

export async function withConfig(system: ImageFile): Promise<ImageWithConfig> {
  const { name } = system
  const disk = system.isInDisk ? await readDiskImage(resolve(name)) : null
  if (disk === null || !(await supportsEmbeddedConfig(disk))) {
    throw new DiskError(
      'MUSTER_E_DISK_FILE',
      `${name} is not a disk image that supports --with-config`,
      'build the image with `muster image build` of this release, or omit --with-config',
    )
  }

  const { path: workDirectory } = await temporaryDirectory('muster-config-')
  try {
    const file = await copyCloudConfig(disk, workDirectory)
    const issues: ConfigIssue[] = []
    const { config, rawValues } = readMachineFile(file, issues)
    if (issues.length > 0) {
      throw new ConfigError(issues.map((issue) => ({ ...issue, file: `the cloud-config in ${name}` })))
    }

    if (
      [serializeCloudConfigKeys(rawValues), ...(config.write_files ?? []).map(decodeFileContent)].some(
        containsToken,
      )
    ) {
      throw new DiskError(
        'MUSTER_E_DISK_FILE',
        `a file or command in the cloud-config of ${name} contains a token, which must not be uploaded to the cluster with the OS image`,
        'keep the token only in the `muster:` block, and rebuild the image',
      )
    }

    // Fail early: an encrypted machine would also reject this configuration, but only after the upload.
    const exposure = config.disk_encryption === undefined ? null : privateFileExposureError(config)
    if (exposure !== null) throw new DiskError('MUSTER_E_DISK_FILE', exposure, EXPOSURE_HINT)

    const { token, truncatedTokens } = readConfig({
      files: [file],
      env: {},
      flags: {},
      isForOthers: true,
      inImage: new Map(),
    })
    return {
      ...system,
      config,
      token,
      truncatedTokens,
      async *read() {
        yield* system.read()
        yield buildSettingsTrailer(rawValues)
      },
    }
  } finally {
    await rm(workDirectory, { recursive: true })
  }
}

function decodeFileContent({
  content,
  encoding = '',
}: NonNullable<MachineConfig['write_files']>[number]): string {
  const rawBytes = Buffer.from(content ?? '')
  const bytes = encoding.endsWith('64') ? Buffer.from(rawBytes.toString(), 'base64') : rawBytes
  try {
    return unzipSync(bytes).toString()
  } catch {
    return bytes.toString()
  }
}
