/** Uploads an OS image in chunks. Blocks that the receiving machine can copy from its older images are not sent. */

import { promisify } from 'node:util'
import { zstdCompress } from 'node:zlib'
import type { DaemonClient } from '../../host/api/client.ts'
import { computeBlockIds, selectMissingBlocks } from '../../host/downloads/blocks/blocks.ts'
import type { UploadRequest } from '../../host/os/sources/upload-requests.ts'

export type UploadAnswer = Awaited<ReturnType<DaemonClient['upload']>>

type UploadTarget = Pick<DaemonClient, 'uploadPiece' | 'compareBlocks'>

export class ChunkSender {
  readonly #member: UploadTarget
  readonly #sha256: string
  #isDeltaUpload: boolean
  #sentBytes = 0

  constructor(member: UploadTarget, { sha256, form }: Pick<UploadRequest, 'sha256' | 'form'>) {
    this.#member = member
    this.#sha256 = sha256
    this.#isDeltaUpload = form === 'file-system'
  }

  /** The number of bytes sent in a delta upload, or null if this is a full upload. */
  get changedBytes(): number | null {
    return this.#isDeltaUpload && this.#sentBytes > 0 ? this.#sentBytes : null
  }

  async send(chunk: Uint8Array, offset: number): Promise<UploadAnswer> {
    const buildRequest = async (bytes: Uint8Array) => {
      const body = await promisify(zstdCompress)(bytes)
      this.#sentBytes += body.length
      return { sha256: this.#sha256, offset, body }
    }

    if (this.#isDeltaUpload) {
      const blockIdsRequest = await buildRequest(await computeBlockIds(chunk))
      const comparison = await this.#member.compareBlocks(blockIdsRequest)
      // `bytes` is how much of the image the receiver has. If that is not this chunk's offset, the caller must seek.
      if (!comparison.ok || comparison.bytes !== offset) return comparison
      // `lacks` marks the blocks that the receiver is missing. If it is null, the upload continues with whole chunks.
      if (comparison.lacks !== null) {
        const missingBlocks = selectMissingBlocks(chunk, Buffer.from(comparison.lacks, 'base64'))
        return await this.#member.uploadPiece({ ...(await buildRequest(missingBlocks)), only: 'lacking' })
      }

      this.#isDeltaUpload = false
    }

    return await this.#member.uploadPiece(await buildRequest(chunk))
  }
}
