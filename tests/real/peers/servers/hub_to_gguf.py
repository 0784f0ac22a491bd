"""Downloads SmolLM2 or all-MiniLM-L6-v2 from the Hugging Face hub and writes it as a GGUF file for llama.cpp.

llama.cpp's own converter needs PyTorch, which is many times larger than these models.

Usage: hub_to_gguf.py REPOSITORY COMMIT OUTPUT
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import gguf
import numpy as np
from huggingface_hub import hf_hub_download


def read_tensors(path: Path) -> Iterator[tuple[str, np.ndarray]]:
    """Yields the floating-point tensors of a safetensors file as float32. NumPy has no bfloat16 type of its own."""
    with path.open("rb") as file:
        header_length = int.from_bytes(file.read(8), "little")
        header = json.loads(file.read(header_length))
        for name, entry in header.items():
            if entry.get("dtype") not in ("F32", "BF16"):
                continue
            begin, end = entry["data_offsets"]
            file.seek(8 + header_length + begin)
            data = file.read(end - begin)
            if entry["dtype"] == "BF16":
                values = (np.frombuffer(data, np.uint16).astype(np.uint32) << 16).view(np.float32)
            else:
                values = np.frombuffer(data, np.float32)
            yield name, values.reshape(entry["shape"])


def vocabulary(tokenizer: dict) -> tuple[list[str], list[gguf.TokenType]]:
    """Returns the tokens in order of their ids, and the type of each."""
    ids = tokenizer["model"]["vocab"]
    special = {token["content"] for token in tokenizer["added_tokens"] if token["special"]}
    tokens = sorted(ids, key=ids.get)
    return tokens, [gguf.TokenType.CONTROL if token in special else gguf.TokenType.NORMAL for token in tokens]


def write_llama(writer: gguf.GGUFWriter, config: dict, tokenizer: dict, weights: Path) -> None:
    heads, kv_heads = config["num_attention_heads"], config["num_key_value_heads"]
    writer.add_head_count_kv(kv_heads)
    writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
    writer.add_rope_freq_base(config["rope_theta"])
    writer.add_rope_dimension_count(config["hidden_size"] // heads)
    writer.add_file_type(gguf.LlamaFileType.MOSTLY_Q8_0)

    tokens, types = vocabulary(tokenizer)
    merges = tokenizer["model"]["merges"]
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
    writer.add_token_list(tokens)
    writer.add_token_types(types)
    writer.add_token_merges([merge if isinstance(merge, str) else " ".join(merge) for merge in merges])
    writer.add_bos_token_id(config["bos_token_id"])
    writer.add_eos_token_id(config["eos_token_id"])
    writer.add_add_bos_token(False)

    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
    for name, tensor in read_tensors(weights):
        if name.endswith(("q_proj.weight", "k_proj.weight")):
            # The rotary embedding pairs adjacent rows in llama.cpp, and the two halves of a head in the hub's layout.
            count = heads if "q_proj" in name else kv_heads
            tensor = tensor.reshape(count, 2, -1, tensor.shape[1]).swapaxes(1, 2).reshape(tensor.shape)
        kind = gguf.GGMLQuantizationType.Q8_0 if tensor.ndim == 2 else gguf.GGMLQuantizationType.F32
        writer.add_tensor(names.get_name(name, [".weight"]), gguf.quantize(tensor, kind), raw_dtype=kind)


def write_bert(writer: gguf.GGUFWriter, config: dict, tokenizer: dict, weights: Path) -> None:
    writer.add_layer_norm_eps(config["layer_norm_eps"])
    writer.add_causal_attention(False)
    writer.add_pooling_type(gguf.PoolingType.MEAN)
    writer.add_file_type(gguf.LlamaFileType.ALL_F32)

    tokens, types = vocabulary(tokenizer)
    # llama.cpp marks the start of a word, where BERT marks a continuation.
    marked = [
        token if kind == gguf.TokenType.CONTROL else token[2:] if token.startswith("##") else "\u2581" + token
        for token, kind in zip(tokens, types, strict=True)
    ]
    writer.add_tokenizer_model("bert")
    writer.add_token_list(marked)
    writer.add_token_types(types)
    writer.add_token_type_count(config["type_vocab_size"])
    writer.add_bos_token_id(tokens.index("[CLS]"))
    writer.add_unk_token_id(tokens.index("[UNK]"))
    writer.add_sep_token_id(tokens.index("[SEP]"))
    writer.add_pad_token_id(tokens.index("[PAD]"))
    writer.add_mask_token_id(tokens.index("[MASK]"))

    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.BERT, config["num_hidden_layers"])
    for name, tensor in read_tensors(weights):
        # Mean pooling does not use the pooler layer.
        if not name.startswith("pooler."):
            writer.add_tensor(names.get_name(name, [".weight", ".bias"]), tensor)


def main(repository: str, commit: str, output: str) -> None:
    def download(name: str) -> Path:
        return Path(hf_hub_download(repository, name, revision=commit, token=False))

    config = json.loads(download("config.json").read_bytes())
    tokenizer = json.loads(download("tokenizer.json").read_bytes())
    writer = gguf.GGUFWriter(output, config["model_type"])
    writer.add_name(repository)
    writer.add_context_length(config["max_position_embeddings"])
    writer.add_embedding_length(config["hidden_size"])
    writer.add_feed_forward_length(config["intermediate_size"])
    writer.add_block_count(config["num_hidden_layers"])
    writer.add_head_count(config["num_attention_heads"])
    write = {"llama": write_llama, "bert": write_bert}[config["model_type"]]
    write(writer, config, tokenizer, download("model.safetensors"))
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
