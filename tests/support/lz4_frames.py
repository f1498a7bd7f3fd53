"""Valid lz4 frames that today's codec does not write."""

import cramjam

JAVA_HEADER = bytes.fromhex("04224d18604082")
_END = bytes(4)


def frame_of_0_8_0(content):
    """Compress as release 0.8.0 does, with block checksums."""
    compressor = cramjam.lz4.Compressor(level=0, content_checksum=False, block_linked=False)
    compressor.compress(content)
    return bytes(compressor.finish())


def blocks_of_8_kib(content):
    """Compress as cramjam does before 2.14, for aiokafka and for our clients: a block ends every 8 KiB."""
    pieces = (content[at : at + 8_192] for at in range(0, len(content), 8_192))
    blocks = [bytes(cramjam.lz4.compress_block(each, store_size=False)) for each in pieces]
    return JAVA_HEADER + b"".join(len(each).to_bytes(4, "little") + each for each in blocks) + _END


def _raw_block(content):
    return (len(content) | 1 << 31).to_bytes(4, "little") + content


def tiny_blocks(content):
    return JAVA_HEADER + b"".join(_raw_block(bytes([each])) for each in content) + _END


# Each makes a frame of up to 64 KiB of content.
UNUSUAL = {
    "tiny blocks": tiny_blocks,
    "an empty block": lambda content: JAVA_HEADER + _raw_block(b"") + _raw_block(content) + _END,
    "an empty compressed block": lambda content: JAVA_HEADER + b"\1\0\0\0\0" + _raw_block(content) + _END,
    "a dictionary id": lambda content: bytes.fromhex("04224d18614001000000d0") + _raw_block(content) + _END,
}
