import huggingface_hub as hf, numpy, onnxruntime, pyarrow.parquet, remuda, tokenizers  # noqa: E401, I001


class Embedder:
    def __init__(self, folder):
        self.tokenizer = tokenizers.Tokenizer.from_file(f"{folder}/tokenizer.json").compile()
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1  # Each core has its own interpreter.
        self.model = onnxruntime.InferenceSession(f"{folder}/onnx/model.onnx", options)

    def __call__(self, texts):
        rows = self.tokenizer.encode_batch(texts, padding=tokenizers.Padding())
        ids = numpy.array([row.ids for row in rows])
        inputs = {"input_ids": ids, "attention_mask": ids.clip(0, 1), "token_type_ids": 0 * ids}
        means = self.model.run(None, inputs)[0].mean(axis=1, where=ids[..., None] > 0)
        return [{"text": text, "vector": mean} for text, mean in zip(texts, means)]


folder = hf.snapshot_download("Xenova/all-MiniLM-L6-v2", allow_patterns=["*.json", "*/model.onnx"])
client = remuda.Client().options(reuse="rows")
files = client.upload("corpus").glob("*.parquet")
texts = client.map(lambda f: pyarrow.parquet.read_table(f)["text"].to_pylist(), files, name="read")
model = remuda.once(Embedder, client.upload(folder))
rows = client.options(batch=64).map(model, texts.flatten(), name="embed")
pyarrow.parquet.write_table(pyarrow.Table.from_pylist(list(rows.successes())), "vectors.parquet")
