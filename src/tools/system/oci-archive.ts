/** Exports a root file system as a container image, in an archive that both OCI tools and `docker load` read. */
import { createReadStream, createWriteStream } from 'node:fs'
import { mkdir, rename, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import { computeFileSha256 } from '../../host/base/files/checksum.ts'
import { moveDurably } from '../../host/base/files/durable-file.ts'
import { CONTAINERD_NAME_ANNOTATION, OCI_REF_NAME_ANNOTATION } from '../../host/base/files/image-archive.ts'
import type { OciDescriptor } from '../../host/os/images/oci.ts'
import { makeSiblingWorkDirectory } from '../disk-images/output.ts'
import { runDiskTool } from '../disk-images/tools.ts'
import type { DebianArchitecture } from './architectures.ts'

/** The name begins with localhost, so that `FROM` never pulls a stranger's image of that name. */
export const EXPORTED_IMAGE_NAME = 'localhost/muster-os:latest'
const MEDIA_TYPE_PREFIX = 'application/vnd.oci.image'

const blobPath = ({ digest }: OciDescriptor): string => `blobs/${digest.replace(':', '/')}`

export async function writeOciArchive(
  root: string,
  output: string,
  architecture: DebianArchitecture,
  signal: AbortSignal,
): Promise<void> {
  const workDirectory = await makeSiblingWorkDirectory(output)
  const scratchFile = join(workDirectory, 'next')

  const addBlob = async (type: string, write: Promise<void>): Promise<OciDescriptor> => {
    await write
    const { size } = await stat(scratchFile)
    const blob = {
      mediaType: `${MEDIA_TYPE_PREFIX}.${type}`,
      digest: `sha256:${await computeFileSha256(scratchFile)}`,
      size,
    }
    await rename(scratchFile, join(workDirectory, blobPath(blob)))
    return blob
  }

  const addDocument = (type: string, document: object): Promise<OciDescriptor> =>
    addBlob(`${type}.v1+json`, writeFile(scratchFile, JSON.stringify(document)))

  try {
    await mkdir(join(workDirectory, 'blobs/sha256'), { recursive: true })
    const tarOptions = [
      '--numeric-owner',
      '--xattrs',
      '--xattrs-include=security.capability',
      '--exclude=./dev/*',
    ]
    const layerTar = join(workDirectory, 'layer.tar')
    await runDiskTool('tar', ['-cf', layerTar, ...tarOptions, '-C', root, '.'], { signal })
    const diffId = `sha256:${await computeFileSha256(layerTar)}`

    // Docker's containerd image store pushes a layer as it was loaded, without compressing it.
    const compression = pipeline(createReadStream(layerTar), createGzip(), createWriteStream(scratchFile), {
      signal,
    })
    const layer = await addBlob('layer.v1.tar+gzip', compression)
    await rm(layerTar)

    // There is no version label, because derived images would inherit it, and it overrides their own version.
    const config = await addDocument('config', {
      created: new Date().toISOString(),
      architecture,
      os: 'linux',
      config: { Cmd: ['/bin/sh'] },
      rootfs: { type: 'layers', diff_ids: [diffId] },
      history: [{ created: new Date().toISOString(), created_by: 'muster image build' }],
    })

    const mediaType = `${MEDIA_TYPE_PREFIX}.manifest.v1+json`
    const manifest = await addDocument('manifest', { schemaVersion: 2, mediaType, config, layers: [layer] })
    const annotations = {
      [OCI_REF_NAME_ANNOTATION]: 'latest',
      [CONTAINERD_NAME_ANNOTATION]: EXPORTED_IMAGE_NAME,
    }
    const documents = {
      'oci-layout': { imageLayoutVersion: '1.0.0' },
      'index.json': { schemaVersion: 2, manifests: [{ ...manifest, annotations }] },
      'manifest.json': [
        { Config: blobPath(config), RepoTags: [EXPORTED_IMAGE_NAME], Layers: [blobPath(layer)] },
      ],
    }
    for (const [name, document] of Object.entries(documents)) {
      await writeFile(join(workDirectory, name), JSON.stringify(document))
    }

    // Only the owner may read the archive, because `image.files` may include private files.
    await writeFile(scratchFile, '', { mode: 0o600 })
    await runDiskTool('tar', ['-cf', scratchFile, '-C', workDirectory, ...Object.keys(documents), 'blobs'], {
      signal,
    })
    await moveDurably(scratchFile, output)
  } finally {
    await rm(workDirectory, { recursive: true, force: true })
  }
}
